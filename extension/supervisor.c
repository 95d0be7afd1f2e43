/*
 * supervisor.c
 *		The background worker "pg_replica supervisor": starts the agent, owns the lease word, relays log lines.
 *
 * It has no database connection and does nothing that could fail with an error: were it to crash, every backend would
 * be reset. It never waits for the agent. When the agent dies, the lease word stays as it is and runs out by itself.
 */
#include "pg_replica.h"

#include <poll.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/stat.h>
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

#define BACKOFF_FIRST_MS 100
#define BACKOFF_MAX_MS 10000
/* An agent that lived this long is not in a crash loop. */
#define BACKOFF_RESET_NS (INT64CONST(10000) * NANOS_PER_MILLI)
#define RENEW_MAX_MS (10 * 60 * 1000)
/* A backend in the middle of an fsync ends only after it; waiting for it is cheaper than waiting for the lease. */
#define ORPHAN_WAIT_MS 400
#define ORPHAN_WAIT_MAX_MS 10000
/* How often the sessions of a server that lost its lease are looked at. */
#define SWEEP_EVERY_MS 100
/* How many stamps may be under way: a renewal takes one and an agent asks for about ten in a lease. */
#define STAMPS_KEPT 256

typedef struct Supervisor
{
	AgentProcess agent;
	const char *marker_key;
	char	   *config;			/* the agent's; NULL: not known */
	char	   *node_path;		/* what it is started with */
	uint64		agent_started_ns;
	bool		agent_spoke;	/* since then */
	uint64		next_start_ns;	/* 0: now */
	int			backoff_ms;
	bool		may_arm;		/* restart_after_crash is off */
	bool		lease_seen;		/* valid at the last look */
	uint64		lease_ended_ns; /* when it was noticed on a primary; else 0 */
	TransactionId sweep_horizon;	/* transactions before it are to end; invalid: not decided yet */
	bool		swept;			/* all of them have ended */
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

/* The agent carries a stamp's CLOCK_BOOTTIME; the other clocks were kept here. NULL: not handed out, or long ago. */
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
	/* The same one: an agent that was started again beside its primary. The word stays, the answer tells how it is. */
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
	/* Opened now, it would let clients write from the first moment after a promotion, before the marker is there. */
	else if (RecoveryInProgress())
		refuse("open", "the server is still in recovery");
	/* Opened now, the next renewal alone would let clients write, whatever happened in between. */
	else if (!pg_replica_lease_valid(&open))
		refuse("open", "the lease has expired");
	else
	{
		pg_replica_lease_open();
		pg_replica_admit_arrivals();
	}
}

/* When the next renewal, due a fifth of the lease later, has not come either, there is nothing to wait for. */
static uint64
sweep_after_ns(void)
{
	return (uint64) (pg_replica_failover_timeout_ms / 5) * NANOS_PER_MILLI;
}

/*
 * Ends the sessions that have written, once a lease has ended: no commit of theirs is ever acknowledged, but they hold
 * locks, and whoever waits for them should look for the new primary. Again and again until all are gone.
 */
static void
sweep_sessions(Supervisor *supervisor)
{
	uint64		now = pg_replica_boottime_ns();
	bool		open;
	bool		first;
	int			ended;

	supervisor->lease_seen = pg_replica_lease_valid(&open);
	/* A server that never had a lease has let nobody write. */
	if (supervisor->lease_seen || pg_replica_lease_read().token.term == 0 || RecoveryInProgress())
	{
		supervisor->lease_ended_ns = 0;
		supervisor->sweep_horizon = InvalidTransactionId;
		supervisor->swept = false;
		return;
	}
	if (supervisor->lease_ended_ns == 0)
		supervisor->lease_ended_ns = now;
	if (supervisor->swept || now - supervisor->lease_ended_ns < sweep_after_ns())
		return;
	first = !TransactionIdIsValid(supervisor->sweep_horizon);
	if (first)
		supervisor->sweep_horizon = pg_replica_next_transaction_id();
	ended = pg_replica_end_write_sessions(supervisor->sweep_horizon);
	if (first && ended > 0)
		ereport(LOG,
				(errmsg("pg_replica: the lease has expired; terminating %d sessions whose transactions have written", ended)));
	supervisor->swept = ended == 0;
}

/* ---- what the agent says ---- */

static void
give_stamp(Supervisor *supervisor, int64 id, const PgReplicaTimes *read_at)
{
	remember_stamp(supervisor, read_at);
	agent_process_send(&supervisor->agent, agent_message_stamp(id, read_at->boottime_ns));
}

static void
answer_lease(Supervisor *supervisor, int64 id)
{
	agent_process_send(&supervisor->agent, agent_message_lease(id, pg_replica_lease_read()));
}

/* Only the startup process waits for this: it has found no more WAL anywhere. */
static bool
is_at_end_of_wal(void)
{
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (*(volatile uint32 *) &ProcGlobal->allProcs[i].wait_event_info == WAIT_EVENT_RECOVERY_RETRIEVE_RETRY_INTERVAL)
			return true;
	return false;
}

/* Where recovery stands, for an agent that the server does not let in. */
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
obey(Supervisor *supervisor, const AgentMessage *message, const PgReplicaTimes *read_at)
{
	switch (message->type)
	{
		case AGENT_LOG:
			ereport(message->level,
					(errmsg_internal("pg_replica: %s", message->text)));
			return;
		case AGENT_STAMP:
			give_stamp(supervisor, message->id, read_at);
			return;
		case AGENT_REPLAY:
			answer_replay(supervisor, message->id);
			return;
		case AGENT_STATUS:
			agent_process_send(&supervisor->agent, agent_message_status(message->id));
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
			renew(supervisor, message);
			break;
		case AGENT_OPEN:
			open_lease(message);
			break;
		case AGENT_EXPIRE:
			pg_replica_lease_expire();
			break;
	}
	answer_lease(supervisor, message->id);
}

static void
handle_line(const char *line, void *arg)
{
	/* The time is taken before anything else: a stamp must not be later than the request. */
	PgReplicaTimes read_at = pg_replica_times();
	AgentMessage message;

	((Supervisor *) arg)->agent_spoke = true;
	if (agent_message_parse(line, &message))
		obey(arg, &message, &read_at);
	else
		ereport(WARNING,
				(errmsg("pg_replica: ignoring invalid message from the agent: %.200s", line)));
}

/* ---- the agent's life ---- */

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
 * Files that have lost this node's settings would have its agent do without the cluster's secret, end quorum mode and announce
 * another address, as soon as somebody reloads.
 */
static void
take_settings(Supervisor *supervisor)
{
	if (!pg_replica_configured_as_started())
	{
		ereport(WARNING,
				(errmsg("pg_replica: the configuration files no longer name node \"%s\" (pg_replica.node_id); the agent keeps "
						"its previous settings", pg_replica_node_id),
				 errhint("Restore the line in postgresql.conf that includes this node's pg_replica.conf, and reload. If the "
						 "server restarts before that, it leaves the cluster.")));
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

	/* Stamps of an earlier agent say nothing about this one's rounds. */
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
	/* It could not even begin: all there is are words of Node.js about syntax, options or modules. */
				 supervisor->agent_spoke || WEXITSTATUS(status) == 0 ? 0 :
				 errhint("The agent reported no cause. Check that \"%s\" (pg_replica.node_path) is Node.js 20 or newer and "
						 "that pg_replica is installed completely.", supervisor->node_path)));
}

static void
reap_agent(Supervisor *supervisor)
{
	int			status;
	int			delay_ms;

	if (supervisor->agent.pid == 0 || waitpid(supervisor->agent.pid, &status, WNOHANG) != supervisor->agent.pid)
		return;
	/* Its last words are still in the socket. */
	(void) agent_process_read(&supervisor->agent, handle_line, supervisor);
	agent_process_hang_up(&supervisor->agent);
	supervisor->agent.pid = 0;
	schedule_start(supervisor);
	delay_ms = (int) ((supervisor->next_start_ns - pg_replica_boottime_ns()) / NANOS_PER_MILLI) + 1;
	log_agent_end(supervisor, status, delay_ms);
}

/* ---- the postmaster died ---- */

/* Runs the same program as we do? Guards against a process id that was given to somebody else meanwhile. */
static bool
runs_our_program(pid_t pid)
{
	char		path[64];
	char		ours[MAXPGPATH];
	char		theirs[MAXPGPATH];
	ssize_t		our_length;
	ssize_t		their_length;

	snprintf(path, sizeof(path), "/proc/%d/exe", (int) pid);
	our_length = readlink("/proc/self/exe", ours, sizeof(ours));
	their_length = readlink(path, theirs, sizeof(theirs));
	if (their_length < 0)
		return errno != ENOENT;
	return our_length == their_length && memcmp(ours, theirs, our_length) == 0;
}

/* Every process of a server works in its data directory, as we do. */
static bool
is_in_our_directory(pid_t pid)
{
	char		path[64];
	struct stat ours;
	struct stat theirs;

	snprintf(path, sizeof(path), "/proc/%d/cwd", (int) pid);
	return stat(".", &ours) == 0 && stat(path, &theirs) == 0 && ours.st_dev == theirs.st_dev &&
		ours.st_ino == theirs.st_ino;
}

/* Gone, or dead and only waiting for its new parent to notice. */
static bool
has_ended(pid_t pid)
{
	char		path[64];
	char		text[512];
	char	   *state;
	FILE	   *file;
	size_t		length;

	snprintf(path, sizeof(path), "/proc/%d/stat", (int) pid);
	file = fopen(path, "r");
	if (file == NULL)
		return errno == ENOENT;
	length = fread(text, 1, sizeof(text) - 1, file);
	fclose(file);
	text[length] = '\0';
	/* "pid (name) state ...", and a name may hold anything. */
	state = strrchr(text, ')');
	return length == 0 || (state != NULL && (state[2] == 'Z' || state[2] == 'X'));
}

/* Processes that were killed and have not been seen to end yet. */
typedef struct Orphans
{
	pid_t	   *pids;
	int			left;
} Orphans;

/* The other processes of the server. `only_writers`: those in a database, who may be about to acknowledge a commit. */
static Orphans
kill_orphans(bool only_writers)
{
	Orphans		orphans = {palloc(sizeof(pid_t) * ProcGlobal->allProcCount), 0};

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		pid_t		pid = proc->pid;

		if (only_writers && !OidIsValid(proc->databaseId))
			continue;
		/* Before PostgreSQL 17 a free entry keeps its last process id, which may be another server's by now. */
		if (pid <= 0 || pid == MyProcPid || !runs_our_program(pid) || !is_in_our_directory(pid) || kill(pid, SIGKILL) != 0)
			continue;
		orphans.pids[orphans.left++] = pid;
	}
	return orphans;
}

static bool
have_ended_within(Orphans *orphans, uint64 wait_ms)
{
	uint64		deadline = pg_replica_boottime_ns() + wait_ms * NANOS_PER_MILLI;

	for (;;)
	{
		while (orphans->left > 0 && has_ended(orphans->pids[orphans->left - 1]))
			orphans->left--;
		if (orphans->left == 0 || pg_replica_boottime_ns() >= deadline)
			return orphans->left == 0;
		pg_usleep(1000);
	}
}

/* Writes what is queued, waiting for the agent for as long as `ms`. */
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
 * Until the agent has closed its side, for as long as `ms`. Ending with something unread, or before a write of the agent
 * that is under way, would be an error on its side, and what we said last would be lost with it.
 */
static void
hang_up_gently(AgentProcess *agent, int ms)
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
	/* Without their end the others wait until the lease would have run out: no need to give up seeing it before. */
	uint64		wait_ms = Max(ORPHAN_WAIT_MS, pg_replica_lease_remaining_ms(&lease));
	Orphans		writers;
	Orphans		others;
	int			killed;
	bool		gone;

	pg_replica_lease_expire();
	writers = kill_orphans(true);
	killed = writers.left;
	gone = have_ended_within(&writers, Min(wait_ms, ORPHAN_WAIT_MAX_MS));
	agent_process_send(&supervisor->agent, agent_message_released(lease.token, killed, gone));
	flush_within(&supervisor->agent, ORPHAN_WAIT_MS);
	/* The remaining processes cannot commit, but they would block the next start. */
	others = kill_orphans(false);
	(void) have_ended_within(&others, ORPHAN_WAIT_MS);
	hang_up_gently(&supervisor->agent, ORPHAN_WAIT_MS);
	/* No exit handlers: they would touch shared memory that the killed may have left in any state. */
	_exit(1);
}

/* ---- the loop ---- */

static void
shut_down(Supervisor *supervisor)
{
	/* The end of fd 3 is the real message; shutdown of the server never waits for the agent. */
	agent_process_send(&supervisor->agent, agent_message_shutdown());
	agent_process_hang_up(&supervisor->agent);
	/*
	 * Not 0: somebody may have sent SIGTERM to this worker alone, and the postmaster would never start it again. When
	 * the server is stopping, no worker is started again in either case.
	 */
	proc_exit(1);
}

static void
reload(Supervisor *supervisor)
{
	ProcessConfigFile(PGC_SIGHUP);
	take_settings(supervisor);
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

/* Until the lease ends, or the next sweep is due. */
static long
lease_wait_ms(const Supervisor *supervisor)
{
	PgReplicaLease lease = pg_replica_lease_read();
	uint64		since_ns;

	if (supervisor->lease_seen)
		return (long) pg_replica_lease_remaining_ms(&lease) + 1;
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
	return Min(start_wait_ms(supervisor), lease_wait_ms(supervisor));
}

static void
wait_and_talk(Supervisor *supervisor)
{
	AgentProcess *agent = &supervisor->agent;
	int			wanted = WL_LATCH_SET | WL_POSTMASTER_DEATH | WL_TIMEOUT;
	int			events;

	if (agent->fd >= 0)
		wanted |= WL_SOCKET_READABLE | (agent->out.len > 0 ? WL_SOCKET_WRITEABLE : 0);
	events = WaitLatchOrSocket(MyLatch, wanted, agent->fd >= 0 ? agent->fd : PGINVALID_SOCKET, wait_ms(supervisor),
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
	take_settings(supervisor);
	supervisor->may_arm = restart_after_crash_is_off();
	turn = AllocSetContextCreate(TopMemoryContext, "pg_replica supervisor turn", ALLOCSET_DEFAULT_SIZES);

	for (;;)
	{
		MemoryContextSwitchTo(turn);
		MemoryContextReset(turn);
		handle_signals(supervisor);
		if (supervisor->config != NULL && supervisor->agent.pid == 0 && start_wait_ms(supervisor) == 0)
			start_agent(supervisor);
		sweep_sessions(supervisor);
		wait_and_talk(supervisor);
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
}
