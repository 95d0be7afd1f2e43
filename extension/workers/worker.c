/*
 * worker.c
 *		The two background workers that carry out the agent's requests.
 *
 * A worker needs no login, no pg_hba.conf entry and no connection slot. The control worker never connects to a database, so
 * no relation lock can block it. The SQL worker runs the few statements that need catalogs.
 *
 * Each worker serves one connection at a time, in order of arrival. A request that the agent has given up on therefore cannot
 * take effect after a later one.
 *
 * A request is a 4-byte length in network byte order, followed by the command name and its arguments as zero-terminated
 * strings. The reply is one zero-terminated JSON object: {"result": ...} or {"sqlState": ..., "message": ...}.
 */
#include "postgres.h"

#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "catalog/pg_database.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/pg_bswap.h"
#include "postmaster/bgworker.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/lock.h"
#include "storage/sinval.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/json.h"
#include "utils/memutils.h"

#include "base/json_writer.h"
#include "workers/worker.h"
#include "workers/worker_command.h"
#include "workers/worker_control.h"
#include "workers/worker_sql.h"

/* PostgreSQL looks this up by name. */
extern PGDLLEXPORT void pg_replica_worker_main(Datum arg);

#define SOCKET_PREFIX "pg_replica."
/* PostgreSQL waits 5 s for the other sessions to leave a database. */
#define GIVE_WAY_POLL_MS 500

typedef struct Worker
{
	const char *name;
	int			flags;
	BgWorkerStartTime start_time;
	const WorkerCommand *commands;
	void		(*clean_up_after_error) (void);
	int			listener;
	char	   *socket_name;	/* NULL if the worker could not be registered */
} Worker;

static Worker workers[] = {
	[WORKER_CONTROL] = {"pg_replica control worker", 0, BgWorkerStart_PostmasterStart,
	pg_replica_control_commands, pg_replica_control_clean_up},
	[WORKER_SQL] = {"pg_replica SQL worker", BGWORKER_BACKEND_DATABASE_CONNECTION, BgWorkerStart_ConsistentState,
	pg_replica_sql_commands, pg_replica_sql_clean_up},
};

static void
reload_if_pending(void)
{
	if (ConfigReloadPending)
	{
		ConfigReloadPending = false;
		ProcessConfigFile(PGC_SIGHUP);
	}
}

/*
 * True if a statement is waiting to drop, rename, move or copy this worker's database. Its lock keeps the next worker out
 * until it has finished.
 */
static bool
is_in_the_way(void)
{
	LOCKTAG		tag;
	int			count;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, MyDatabaseId, 0);
	pfree(GetLockConflicts(&tag, RowExclusiveLock, &count));
	return count > 0;
}

/* Waits for a socket, and meanwhile does what an idle backend must do. */
static void
wait_for(int fd, int event)
{
	bool		may_give_way = event == WL_SOCKET_READABLE && OidIsValid(MyDatabaseId);

	/* Exit code 1 makes the postmaster restart this worker, unless the server is shutting down. */
	if (ProcDiePending || (may_give_way && is_in_the_way()))
		proc_exit(1);
	QueryCancelPending = false;
	CHECK_FOR_INTERRUPTS();
	reload_if_pending();
	if (catchupInterruptPending)
		ProcessCatchupInterrupt();
	(void) WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | event | (may_give_way ? WL_TIMEOUT : 0), fd,
							 GIVE_WAY_POLL_MS, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
}

/* Reads or writes exactly `length` bytes, depending on `event`. Returns false if the agent has disconnected. */
static bool
transfer(int fd, char *data, size_t length, int event)
{
	while (length > 0)
	{
		ssize_t		done = event == WL_SOCKET_READABLE ? recv(fd, data, length, 0) : send(fd, data, length, MSG_NOSIGNAL);

		if (done > 0)
		{
			data += done;
			length -= done;
		}
		else if (done < 0 && (errno == EAGAIN || errno == EINTR))
			wait_for(fd, event);
		else
			return false;
	}
	return true;
}

/* An abstract socket has no file permissions. Only users who could rewrite the data directory anyway are served. */
static int
accept_agent(int listener)
{
	for (;;)
	{
		struct ucred peer;
		socklen_t	size = sizeof(peer);
		int			fd;

		wait_for(listener, WL_SOCKET_READABLE);
		fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
		if (fd < 0)
			continue;
		if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 && (peer.uid == geteuid() || peer.uid == 0))
			return fd;
		close(fd);
	}
}

/* Returns the command name and its arguments, allocated in `context`, or NIL if the agent has disconnected. */
static List *
read_request(int fd, MemoryContext context)
{
	List	   *words = NIL;
	uint32		length;
	char	   *body;

	if (!transfer(fd, (char *) &length, sizeof(length), WL_SOCKET_READABLE))
		return NIL;
	length = pg_ntoh32(length);
	body = MemoryContextAllocZero(context, (Size) length + 1);
	if (!transfer(fd, body, length, WL_SOCKET_READABLE))
		return NIL;
	MemoryContextSwitchTo(context);
	for (char *word = body; word < body + length; word += strlen(word) + 1)
		words = lappend(words, word);
	return words;
}

static void
run_command(const WorkerCommand *command, List *request, StringInfo reply)
{
	int			start;

	while (command->name != NULL && strcmp(command->name, linitial(request)) != 0)
		command++;
	if (command->name == NULL || list_length(request) <= command->min_arguments)
		elog(ERROR, "invalid pg_replica worker request \"%s\"", (char *) linitial(request));
	/* The signal may have arrived together with the request. */
	reload_if_pending();
	appendStringInfoString(reply, "{\"result\":");
	start = reply->len;
	command->run(list_copy_tail(request, 1), reply);
	appendStringInfoString(reply, reply->len == start ? "null}" : "}");
}

/* Errors go to the agent, which logs each cause once. */
static bool
serve_request(const Worker *worker, int fd, List *request)
{
	MemoryContext context = CurrentMemoryContext;
	StringInfo	reply = makeStringInfo();
	volatile bool must_exit = false;

	PG_TRY();
	{
		run_command(worker->commands, request, reply);
	}
	PG_CATCH();
	{
		ErrorData  *error;

		HOLD_INTERRUPTS();
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		/* A process cannot try to connect to a database a second time. */
		must_exit = strcmp(linitial(request), "connect") == 0;
		if (!must_exit)
			worker->clean_up_after_error();
		RESUME_INTERRUPTS();
		resetStringInfo(reply);
		appendStringInfoChar(reply, '{');
		json_append_text(reply, "sqlState", unpack_sql_state(error->sqlerrcode));
		json_append_text(reply, "message", error->message);
		appendStringInfoChar(reply, '}');
	}
	PG_END_TRY();
	return transfer(fd, reply->data, reply->len + 1, WL_SOCKET_WRITEABLE) && !must_exit;
}

void
pg_replica_worker_main(Datum arg)
{
	const Worker *worker = &workers[DatumGetInt32(arg)];
	MemoryContext context = AllocSetContextCreate(TopMemoryContext, "pg_replica request", ALLOCSET_DEFAULT_SIZES);
	List	   *request;
	int			fd;

	pqsignal(SIGTERM, die);
	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	BackgroundWorkerUnblockSignals();

	fd = accept_agent(worker->listener);
	while ((request = read_request(fd, context)) != NIL && serve_request(worker, fd, request))
		MemoryContextReset(context);
	/* The next connection gets a new process, which inherits no database, setting or temporary slot. */
	proc_exit(1);
}

/*
 * The socket has a random name in the abstract namespace, so it does not depend on any file system. The postmaster keeps it open:
 * connections queue while the worker restarts, and no other process can take the name. The name fills sun_path because versions
 * of Node.js disagree on whether to pad a shorter one.
 */
static void
listen_for_agent(Worker *worker)
{
	struct sockaddr_un address = {AF_UNIX, "\0" SOCKET_PREFIX};
	char		random[(sizeof(address.sun_path) - sizeof(SOCKET_PREFIX)) / 2];

	if (!pg_strong_random(random, sizeof(random)))
		ereport(FATAL,
				(errmsg("pg_replica: could not generate a random socket name")));
	hex_encode(random, sizeof(random), address.sun_path + sizeof(SOCKET_PREFIX));
	worker->listener = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (worker->listener < 0 || bind(worker->listener, (struct sockaddr *) &address, sizeof(address)) != 0 ||
		listen(worker->listener, SOMAXCONN) != 0)
		ereport(FATAL,
				(errcode_for_socket_access(),
				 errmsg("pg_replica: could not create the socket of \"%s\": %m", worker->name)));
	worker->socket_name = MemoryContextStrdup(TopMemoryContext,
											  pnstrdup(address.sun_path + 1, sizeof(address.sun_path) - 1));
}

void
pg_replica_register_workers(void)
{
	for (int i = 0; i < lengthof(workers); i++)
	{
		BackgroundWorker worker;

		memset(&worker, 0, sizeof(worker));
		worker.bgw_flags = BGWORKER_SHMEM_ACCESS | workers[i].flags;
		worker.bgw_start_time = workers[i].start_time;
		worker.bgw_restart_time = 0;
		worker.bgw_main_arg = Int32GetDatum(i);
		strlcpy(worker.bgw_name, workers[i].name, BGW_MAXLEN);
		strlcpy(worker.bgw_type, workers[i].name, BGW_MAXLEN);
		strlcpy(worker.bgw_library_name, "pg_replica", BGW_MAXLEN);
		strlcpy(worker.bgw_function_name, "pg_replica_worker_main", BGW_MAXLEN);
		RegisterBackgroundWorker(&worker);
		listen_for_agent(&workers[i]);
	}
}

const char *
pg_replica_worker_socket(WorkerKind kind)
{
	return workers[kind].socket_name;
}
