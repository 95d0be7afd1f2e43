/*
 * supervisor.c
 *		The background worker "pg_replica supervisor": starts the agent, owns the shared-memory lease, relays log lines.
 *
 * It has no database connection and does nothing that could fail with an error: a crash would reset every backend. It
 * never waits for the agent. When the agent dies, the lease is left to expire.
 */
#include "postgres.h"

#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "access/transam.h"
#include "access/xlog.h"
#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#endif
#include "libpq/pqsignal.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "postmaster/postmaster.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#if PG_VERSION_NUM >= 140000
#include "utils/wait_event.h"
#endif

#include "base/common.h"
#include "base/lapse_stats.h"
#include "base/lease.h"
#include "config/guc.h"
#include "fence/arrivals.h"
#include "fence/dependents.h"
#include "fence/lapse.h"
#include "fence/stall.h"
#include "log/log_relay.h"
#include "supervisor/agent_message.h"
#include "supervisor/agent_process.h"
#include "supervisor/orphans.h"
#include "supervisor/supervisor.h"
#include "wal/resume_check.h"
#include "wal/successors.h"

/* PostgreSQL looks this up by name. */
extern PGDLLEXPORT void pg_replica_supervisor_main(Datum arg);

#define BACKOFF_FIRST_MS 100
#define BACKOFF_MAX_MS 10000
/*
 * An agent that lived this long has done useful work, and is restarted after the shortest pause.  Longer pauses would turn an
 * exit every few seconds into a failover, and then into an outage if the new primary's agent has the same fault.
 */
#define BACKOFF_RESET_NS (INT64CONST(3000) * NANOS_PER_MILLI)
#define RENEW_MAX_MS (10 * 60 * 1000)
/*
 * The bounds on the wait for a dead postmaster's backends. A backend cannot exit during an fsync, but waiting for it is
 * faster than waiting for the lease to expire.
 */
#define ORPHAN_WAIT_MS 400
#define ORPHAN_WAIT_MAX_MS 10000
/* How often sessions are checked after the server has lost its lease. */
#define SWEEP_EVERY_MS 100
/* Maximum number of outstanding lease start times. Each renewal uses one, about ten per lease duration. */
#define STAMPS_KEPT 256

typedef struct Supervisor
{
	AgentProcess agent;
	const char *marker_key;
	char	   *config;			/* the agent's configuration; NULL if unknown */
	char	   *node_path;		/* the program that runs the agent */
	uint64		agent_started_ns;
	bool		agent_spoke;	/* since then */
	uint64		next_start_ns;	/* 0: now */
	int			backoff_ms;
	bool		may_arm;		/* restart_after_crash is off */
	bool		lease_seen;		/* at the last check, the lease was valid or its renewal was awaited */
	uint64		lease_ended_ns; /* when expiry was noticed on a primary, or 0 */
	TransactionId sweep_horizon;	/* older transactions are terminated; invalid until chosen */
	bool		swept;			/* all the sessions to be terminated have ended */
	PgReplicaTimes stamps[STAMPS_KEPT];
	int			stamp_next;
} Supervisor;

static volatile sig_atomic_t got_term = false;
static volatile sig_atomic_t got_hup = false;
static volatile sig_atomic_t got_chld = false;

static void
wake(volatile sig_atomic_t *flag)
{
	int			saved_errno = errno;

	*flag = true;
	SetLatch(MyLatch);
	errno = saved_errno;
}

static void
on_term(SIGNAL_ARGS)
{
	wake(&got_term);
}

static void
on_hup(SIGNAL_ARGS)
{
	wake(&got_hup);
}

static void
on_chld(SIGNAL_ARGS)
{
	wake(&got_chld);
}

/* ---- the lease ---- */

static void
remember_stamp(Supervisor *supervisor, const PgReplicaTimes *stamp)
{
	supervisor->stamps[supervisor->stamp_next] = *stamp;
	supervisor->stamp_next = (supervisor->stamp_next + 1) % STAMPS_KEPT;
}

/*
 * Finds the clock readings for a stamp, of which the agent carries only CLOCK_BOOTTIME. Returns NULL if it is unknown
 * or too old.
 */
static const PgReplicaTimes *
known_stamp(const Supervisor *supervisor, uint64 boottime_ns)
{
	if (boottime_ns == 0)
		return NULL;
	for (int i = 0; i < STAMPS_KEPT; i++)
		if (supervisor->stamps[i].boottime_ns == boottime_ns)
			return &supervisor->stamps[i];
	return NULL;
}

static void
refuse(const char *request, const char *why)
{
	ereport(WARNING,
			(errmsg("pg_replica: refused the agent's request \"%s\": %s", request, why)));
}

static void
grant_token(const Supervisor *supervisor, const AgentMessage *message)
{
	PgReplicaLease lease = pg_replica_lease_read();
	int			order = pg_replica_token_compare(message->token, lease.token);

	if (!supervisor->may_arm)
		refuse("token", "restart_after_crash is on, so a crashed server could come back writable");
	else if (order < 0)
		refuse("token", "it is not newer than the current lease token");
	/*
	 * An equal token means that the agent restarted on a running primary. The lease is kept, and the reply reports it.
	 */
	else if (order > 0)
		pg_replica_lease_grant(message->token);
}

static void
renew(const Supervisor *supervisor, const AgentMessage *message)
{
	PgReplicaLease lease = pg_replica_lease_read();
	const PgReplicaTimes *stamp = known_stamp(supervisor, message->stamp_ns);

	if (pg_replica_token_compare(message->token, lease.token) != 0)
		refuse("renew", "its token does not match the current lease token");
	else if (message->duration_ms > RENEW_MAX_MS)
		refuse("renew", "its duration is over 10 minutes");
	else if (stamp == NULL)
		refuse("renew", "its start time was not recently issued to this agent");
	else
		pg_replica_lease_extend(stamp, (uint64) message->duration_ms * NANOS_PER_MILLI);
}

static void
open_lease(const AgentMessage *message)
{
	PgReplicaLease lease = pg_replica_lease_read();
	bool		open;

	if (lease.token.term == 0 || pg_replica_token_compare(message->token, lease.token) != 0)
		refuse("open", "its token does not match the current lease token");
	/* Refuse during recovery, or clients could write right after the promotion, before the marker exists. */
	else if (RecoveryInProgress())
		refuse("open", "the server is still in recovery");
	/* Refuse an expired lease, or the next renewal would enable writes, whatever happened in between. */
	else if (!pg_replica_lease_valid(&open))
		refuse("open", "the lease has expired");
	else
	{
		pg_replica_lease_open();
		pg_replica_admit_arrivals();
	}
}

/* Wait for one more renewal, due a fifth of the lease later, before terminating sessions. */
static uint64
sweep_after_ns(void)
{
	return (uint64) (pg_replica_failover_timeout_ms / 5) * NANOS_PER_MILLI;
}

/*
 * Once the fence has stopped waiting for a renewal, terminates the sessions that depend on the lease, repeating until all are gone.
 * That frees their locks, and makes their clients look for the new primary.
 */
static void
sweep_sessions(Supervisor *supervisor)
{
	uint64		now = pg_replica_boottime_ns();
	bool		open;
	bool		first;
	int			ended;

	supervisor->lease_seen = pg_replica_lease_valid(&open) || pg_replica_lease_wait_left_ms() > 0;
	/*
	 * Do not sweep while the lease lasts, on a standby, or on a server that never had a lease and so has allowed no
	 * writes.
	 */
	if (supervisor->lease_seen || pg_replica_lease_read().token.term == 0 || RecoveryInProgress())
	{
		supervisor->lease_ended_ns = 0;
		supervisor->sweep_horizon = InvalidTransactionId;
		supervisor->swept = false;
		pg_replica_end_sweep();
		return;
	}
	if (supervisor->lease_ended_ns == 0)
		supervisor->lease_ended_ns = now;
	if (supervisor->swept || now - supervisor->lease_ended_ns < sweep_after_ns())
		return;
	first = !TransactionIdIsValid(supervisor->sweep_horizon);
	if (first)
		supervisor->sweep_horizon = pg_replica_begin_sweep();
	ended = pg_replica_sweep(supervisor->sweep_horizon);
	if (first && ended > 0)
		ereport(LOG,
				(errmsg("pg_replica: the lease has expired; terminating %d sessions that depend on it", ended)));
	supervisor->swept = ended == 0;
}

/* ---- messages from the agent ---- */

static void
issue_stamp(Supervisor *supervisor, int64 id, const PgReplicaTimes *read_at)
{
	remember_stamp(supervisor, read_at);
	agent_process_send(&supervisor->agent, agent_message_stamp(id, read_at->boottime_ns));
}

static void
answer_lease(Supervisor *supervisor, int64 id)
{
	agent_process_send(&supervisor->agent, agent_message_lease(id, pg_replica_lease_read()));
}

/* True if replay has run out of WAL from every source. Only the startup process reports this wait event. */
static bool
is_at_end_of_wal(void)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (*(volatile uint32 *) &ProcGlobal->allProcs[i].wait_event_info == WAIT_EVENT_RECOVERY_RETRIEVE_RETRY_INTERVAL)
			return true;
	return false;
}

/* Reports recovery progress to an agent that cannot connect to the server. */
static void
answer_replay(Supervisor *supervisor, int64 id)
{
	bool		at_end = is_at_end_of_wal();
	TimeLineID	timeline;
	XLogRecPtr	lsn = GetXLogReplayRecPtr(&timeline);

	agent_process_send(&supervisor->agent, agent_message_replay(id, lsn, timeline, at_end));
}

static void
stop_server(bool immediate)
{
	ereport(LOG,
			(errmsg("pg_replica: stopping the server (%s) at the agent's request", immediate ? "immediate" : "fast")));
	if (kill(PostmasterPid, immediate ? SIGQUIT : SIGINT) != 0)
		ereport(WARNING,
				(errmsg("pg_replica: could not signal the postmaster: %m")));
}

static void
handle_message(Supervisor *supervisor, const AgentMessage *message, const PgReplicaTimes *read_at)
{
	pg_replica_update_lapse_stats();
	switch (message->type)
	{
		case AGENT_LOG:
			ereport(message->level,
					(errmsg_internal("pg_replica: %s", message->text)));
			return;
		case AGENT_STAMP:
			issue_stamp(supervisor, message->id, read_at);
			return;
		case AGENT_REPLAY:
			answer_replay(supervisor, message->id);
			return;
		case AGENT_STATUS:
			agent_process_send(&supervisor->agent, agent_message_status(message->id));
			return;
		case AGENT_SUCCESSORS:
			pg_replica_set_successors(&message->successors);
			if (message->switches.is_known)
				pg_replica_set_switches(&message->switches);
			agent_process_send(&supervisor->agent, agent_message_streams(message->id));
			return;
		case AGENT_STOP:
			stop_server(message->immediate);
			return;
		case AGENT_HOLD:
			pg_replica_hold_arrivals();
			return;
		case AGENT_ADMIT:
			pg_replica_admit_arrivals();
			return;
		case AGENT_REPAIR:
			pg_replica_lease_allow_repair();
			return;
		case AGENT_TOKEN:
			grant_token(supervisor, message);
			break;
		case AGENT_RENEW:
			pg_replica_publish_mode(message->mode);
			renew(supervisor, message);
			break;
		case AGENT_OPEN:
			open_lease(message);
			break;
		case AGENT_EXPIRE:
			pg_replica_lease_expire();
			break;
	}
	pg_replica_wake_lease_waiters();
	pg_replica_update_lapse_stats();
	answer_lease(supervisor, message->id);
}

static void
handle_line(const char *line, void *arg)
{
	/* Read the clock first, so that the lease start time is never later than the request. */
	PgReplicaTimes read_at = pg_replica_times();
	AgentMessage message;

	((Supervisor *) arg)->agent_spoke = true;
	if (agent_message_parse(line, &message))
		handle_message(arg, &message, &read_at);
	else
		ereport(WARNING,
				(errmsg("pg_replica: ignoring invalid message from the agent: %.200s", line)));
}

/* ---- agent lifecycle ---- */

static void
schedule_start(Supervisor *supervisor)
{
	uint64		now = pg_replica_boottime_ns();

	if (supervisor->agent_started_ns != 0 && now - supervisor->agent_started_ns >= BACKOFF_RESET_NS)
		supervisor->backoff_ms = BACKOFF_FIRST_MS;
	supervisor->next_start_ns = now + (uint64) supervisor->backoff_ms * NANOS_PER_MILLI;
	supervisor->agent_started_ns = 0;
	supervisor->backoff_ms = Min(supervisor->backoff_ms * 2, BACKOFF_MAX_MS);
}

/*
 * Ignores configuration files that have lost this node's settings. Otherwise a reload would make the agent drop the
 * cluster secret, leave quorum mode and advertise another address.
 */
static void
load_settings(Supervisor *supervisor)
{
	if (!pg_replica_configured_as_started())
	{
		ereport(WARNING,
				(errmsg("pg_replica: the configuration files no longer name node \"%s\" (pg_replica.node_id); the agent keeps "
						"its previous settings", pg_replica_node_id),
				 errhint("Unless the agent does so, restore the line in postgresql.conf that includes this node's "
						 "pg_replica.conf, and reload.")));
		return;
	}
	if (supervisor->config != NULL)
	{
		pfree(supervisor->config);
		pfree(supervisor->node_path);
	}
	supervisor->config = MemoryContextStrdup(TopMemoryContext, agent_message_config(supervisor->marker_key));
	supervisor->node_path = MemoryContextStrdup(TopMemoryContext, pg_replica_node_path);
}

static void
start_agent(Supervisor *supervisor)
{
	char	   *problem = NULL;

	/* Stamps issued to an earlier agent are not valid for this one's renewals. */
	memset(supervisor->stamps, 0, sizeof(supervisor->stamps));
	if (!agent_process_start(&supervisor->agent, supervisor->node_path, &problem))
	{
		schedule_start(supervisor);
		ereport(LOG,
				(errmsg("pg_replica: %s", problem),
				 errdetail("Trying again in %d ms at most.", BACKOFF_MAX_MS)));
		return;
	}
	supervisor->agent_started_ns = pg_replica_boottime_ns();
	supervisor->agent_spoke = false;
	ereport(LOG,
			(errmsg("pg_replica: agent started with PID %d", (int) supervisor->agent.pid)));
	agent_process_send(&supervisor->agent, supervisor->config);
}

static void
log_agent_end(const Supervisor *supervisor, int status, int delay_ms)
{
	if (WIFSIGNALED(status))
		ereport(LOG,
				(errmsg("pg_replica: the agent was terminated by signal %d; starting it again in %d ms",
						WTERMSIG(status), delay_ms)));
	else
		ereport(LOG,
				(errmsg("pg_replica: the agent exited with exit code %d; starting it again in %d ms",
						WEXITSTATUS(status), delay_ms),
		/* If the agent never started, the log has only Node.js errors about syntax, options or modules. */
				 supervisor->agent_spoke || WEXITSTATUS(status) == 0 ? 0 :
				 errhint("The agent reported no cause. Check that \"%s\" (pg_replica.node_path) is Node.js 26.1 or newer and "
						 "that pg_replica is installed completely.", supervisor->node_path)));
}

static void
reap_agent(Supervisor *supervisor)
{
	int			status;
	int			delay_ms;

	if (supervisor->agent.pid == 0 || waitpid(supervisor->agent.pid, &status, WNOHANG) != supervisor->agent.pid)
		return;
	/* Read the agent's last messages, which are still in the socket. */
	(void) agent_process_read(&supervisor->agent, handle_line, supervisor);
	agent_process_hang_up(&supervisor->agent);
	supervisor->agent.pid = 0;
	schedule_start(supervisor);
	delay_ms = (int) ((supervisor->next_start_ns - pg_replica_boottime_ns()) / NANOS_PER_MILLI) + 1;
	log_agent_end(supervisor, status, delay_ms);
}

/* ---- the postmaster died ---- */

/* Writes the queued output, waiting up to `ms` for the agent. */
static void
flush_within(AgentProcess *agent, int ms)
{
	uint64		deadline = pg_replica_boottime_ns() + (uint64) ms * NANOS_PER_MILLI;

	agent_process_flush(agent);
	while (agent->fd >= 0 && agent->out.len > 0 && !agent->broken && pg_replica_boottime_ns() < deadline)
	{
		struct pollfd wait = {agent->fd, POLLOUT, 0};

		(void) poll(&wait, 1, 10);
		agent_process_flush(agent);
	}
}

/*
 * Waits up to `ms` for the agent to close its end. Closing with unread input, or while the agent is writing, would
 * cause an error on its side and discard our last message.
 */
static void
close_gracefully(AgentProcess *agent, int ms)
{
	uint64		deadline = pg_replica_boottime_ns() + (uint64) ms * NANOS_PER_MILLI;
	char		ignored[1024];

	if (agent->fd < 0 || shutdown(agent->fd, SHUT_WR) != 0)
		return;
	while (pg_replica_boottime_ns() < deadline)
	{
		struct pollfd wait = {agent->fd, POLLIN, 0};
		ssize_t		got;

		(void) poll(&wait, 1, 10);
		got = recv(agent->fd, ignored, sizeof(ignored), MSG_DONTWAIT);
		if (got == 0 || (got < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR))
			return;
	}
}

static void
postmaster_died(Supervisor *supervisor)
{
	PgReplicaLease lease = pg_replica_lease_read();

	/*
	 * Wait for the backends as long as the lease would have lasted. Unless they halt, the other nodes wait that long
	 * anyway.
	 */
	uint64		wait_ms = Max(ORPHAN_WAIT_MS, pg_replica_lease_remaining_ms(&lease));
	int			backends;
	bool		gone;

	pg_replica_lease_expire();
	gone = orphans_halt(Min(wait_ms, ORPHAN_WAIT_MAX_MS), &backends);
	agent_process_send(&supervisor->agent, agent_message_released(lease.token, backends, gone));
	flush_within(&supervisor->agent, ORPHAN_WAIT_MS);
	/* From now on the agent writes to the log itself. */
	if (supervisor->agent.fd >= 0)
		(void) shutdown(supervisor->agent.fd, SHUT_WR);
	orphans_remove(backends);
	close_gracefully(&supervisor->agent, ORPHAN_WAIT_MS);
	/* Skip the exit handlers, because the killed processes may have left shared memory inconsistent. */
	_exit(1);
}

/* ---- the loop ---- */

static void
shut_down(Supervisor *supervisor)
{
	/* Closing fd 3 is what stops the agent. Server shutdown never waits for it. */
	agent_process_send(&supervisor->agent, agent_message_shutdown());
	agent_process_hang_up(&supervisor->agent);
	/*
	 * Exit with 1 so that the postmaster restarts this worker if it alone received SIGTERM. During server shutdown no
	 * worker is restarted anyway.
	 */
	proc_exit(1);
}

static void
reload(Supervisor *supervisor)
{
	ProcessConfigFile(PGC_SIGHUP);
	load_settings(supervisor);
	if (supervisor->config != NULL)
		agent_process_send(&supervisor->agent, supervisor->config);
}

static void
handle_signals(Supervisor *supervisor)
{
	if (got_term)
		shut_down(supervisor);
	if (got_chld)
	{
		got_chld = false;
		pg_replica_reap_log_relay();
		reap_agent(supervisor);
	}
	if (got_hup)
	{
		got_hup = false;
		reload(supervisor);
	}
}

static long
start_wait_ms(const Supervisor *supervisor)
{
	uint64		now;

	if (supervisor->agent.pid != 0 || supervisor->config == NULL)
		return 60000;
	now = pg_replica_boottime_ns();
	return supervisor->next_start_ns <= now ? 0 : (long) ((supervisor->next_start_ns - now) / NANOS_PER_MILLI) + 1;
}

/* Returns the time until the lease lapses, the wait for its renewal ends, or the next sweep is due. */
static long
lease_event_ms(const Supervisor *supervisor)
{
	PgReplicaLease lease = pg_replica_lease_read();
	uint64		since_ns;
	bool		open;

	if (supervisor->lease_seen)
		return (long) (pg_replica_lease_valid(&open) ? pg_replica_lease_remaining_ms(&lease) : pg_replica_lease_wait_left_ms()) + 1;
	if (supervisor->lease_ended_ns == 0 || supervisor->swept)
		return 60000;
	since_ns = pg_replica_boottime_ns() - supervisor->lease_ended_ns;
	if (since_ns < sweep_after_ns())
		return (long) ((sweep_after_ns() - since_ns) / NANOS_PER_MILLI) + 1;
	return SWEEP_EVERY_MS;
}

static long
wait_ms(const Supervisor *supervisor)
{
	return Min(start_wait_ms(supervisor), lease_event_ms(supervisor));
}

static void
wait_for_events(Supervisor *supervisor, long client_check_ms)
{
	AgentProcess *agent = &supervisor->agent;
	int			wanted = WL_LATCH_SET | WL_POSTMASTER_DEATH | WL_TIMEOUT;
	long		timeout_ms = Min(client_check_ms, wait_ms(supervisor));
	int			events;

	if (agent->fd >= 0)
		wanted |= WL_SOCKET_READABLE | (agent->out.len > 0 ? WL_SOCKET_WRITEABLE : 0);
	events = WaitLatchOrSocket(MyLatch, wanted, agent->fd >= 0 ? agent->fd : PGINVALID_SOCKET, timeout_ms,
							   PG_WAIT_EXTENSION);
	if (events & WL_POSTMASTER_DEATH)
		postmaster_died(supervisor);
	if (events & WL_LATCH_SET)
		ResetLatch(MyLatch);
	if (events & WL_SOCKET_WRITEABLE)
		agent_process_flush(agent);
	if (events & WL_SOCKET_READABLE && !agent_process_read(agent, handle_line, supervisor))
		agent_process_hang_up(agent);
	if (agent->broken)
	{
		ereport(WARNING,
				(errmsg("pg_replica: closing the connection to the agent because it is not reading its messages")));
		agent_process_hang_up(agent);
	}
}

static bool
restart_after_crash_is_off(void)
{
	const char *value = GetConfigOption("restart_after_crash", false, false);

	return strcmp(value, "off") == 0;
}

void
pg_replica_supervisor_main(Datum arg)
{
	Supervisor *supervisor = MemoryContextAllocZero(TopMemoryContext, sizeof(Supervisor));
	MemoryContext turn;

	pqsignal(SIGTERM, on_term);
	pqsignal(SIGHUP, on_hup);
	pqsignal(SIGCHLD, on_chld);
	pg_replica_start_log_relay();
	BackgroundWorkerUnblockSignals();

	MemoryContextSwitchTo(TopMemoryContext);
	agent_process_init(&supervisor->agent);
	supervisor->backoff_ms = BACKOFF_FIRST_MS;
	supervisor->marker_key = pg_replica_new_marker_key();
	load_settings(supervisor);
	supervisor->may_arm = restart_after_crash_is_off();
	turn = AllocSetContextCreate(TopMemoryContext, "pg_replica supervisor turn", ALLOCSET_DEFAULT_SIZES);

	for (;;)
	{
		MemoryContextSwitchTo(turn);
		MemoryContextReset(turn);
		handle_signals(supervisor);
		if (supervisor->config != NULL && supervisor->agent.pid == 0 && start_wait_ms(supervisor) == 0)
			start_agent(supervisor);
		pg_replica_update_lapse_stats();
		sweep_sessions(supervisor);
		wait_for_events(supervisor, pg_replica_check_clients());
	}
}

void
pg_replica_register_supervisor(void)
{
	BackgroundWorker worker;

	memset(&worker, 0, sizeof(worker));
	worker.bgw_flags = BGWORKER_SHMEM_ACCESS;
	worker.bgw_start_time = BgWorkerStart_PostmasterStart;
	worker.bgw_restart_time = 1;
	strlcpy(worker.bgw_name, "pg_replica supervisor", BGW_MAXLEN);
	strlcpy(worker.bgw_type, "pg_replica supervisor", BGW_MAXLEN);
	strlcpy(worker.bgw_library_name, "pg_replica", BGW_MAXLEN);
	strlcpy(worker.bgw_function_name, "pg_replica_supervisor_main", BGW_MAXLEN);
	RegisterBackgroundWorker(&worker);
	orphans_install_handler();
}
