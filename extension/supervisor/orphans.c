/*
 * orphans.c
 *		Ends the processes of a dead postmaster.
 *
 * A backend takes milliseconds of CPU time to exit, so hundreds that exit together would hold up the failover. Each one
 * therefore first disconnects its client and halts for good. They are killed a little later.
 */
#include "postgres.h"

#include <signal.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "storage/proc.h"

#include "base/common.h"
#include "base/lease.h"
#include "supervisor/orphans.h"

/* The signal that halts a backend. PostgreSQL does not use it. */
#define HALT_SIGNAL SIGVTALRM
/* How long to wait for backends to halt before killing them. One that takes longer is probably waiting for a disk. */
#define STOP_WAIT_MS 250
/*
 * The kill is delayed for each backend, because exits that take longer would hold up more of the failover. With hundreds, the
 * delay outlasts a usual failover, and ends about when the next `prepare` has started and waits for them.
 */
#define DELAY_PER_BACKEND_MS 5
#define LONGEST_DELAY_MS 800
#define EXIT_WAIT_MS 400

/* States in /proc/PID/stat. */
#define ENDED "ZX"
#define STOPPED_OR_ENDED "TZX"

typedef struct Orphans
{
	pid_t	   *pids;
	int			count;
} Orphans;

/*
 * The handler of HALT_SIGNAL: disconnects the client and stops the process for good. While the postmaster is alive, the
 * signal is not ours and has its default effect.
 */
static void
halt(int signo)
{
	char		byte;

	if (read(postmaster_alive_fds[POSTMASTER_FD_WATCH], &byte, 1) != 0)
	{
		(void) signal(signo, SIG_DFL);
		(void) raise(signo);
		return;
	}
	if (MyProcPort != NULL)
		(void) shutdown(MyProcPort->sock, SHUT_RDWR);
	for (;;)
		(void) raise(SIGSTOP);
}

/* Call this in the postmaster, whose children inherit the handler. */
void
orphans_install_handler(void)
{
	struct sigaction action = {.sa_handler = halt};

	sigfillset(&action.sa_mask);
	(void) sigaction(HALT_SIGNAL, &action, NULL);
}

static uint64
deadline_in(uint64 ms)
{
	return pg_replica_boottime_ns() + ms * NANOS_PER_MILLI;
}

/* A link under /proc/PID, and the file to which this process's own link of that name leads. */
typedef struct OwnFile
{
	const char *link;
	struct stat file;
} OwnFile;

static bool
has_same(pid_t pid, const OwnFile *ours)
{
	char		path[64];
	struct stat theirs;

	snprintf(path, sizeof(path), "/proc/%d/%s", (int) pid, ours->link);
	return stat(path, &theirs) == 0 && ours->file.st_dev == theirs.st_dev && ours->file.st_ino == theirs.st_ino;
}

/* True if the process is gone or in one of these states. */
static bool
is_in_state(pid_t pid, const char *states)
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
	/* The format is "pid (name) state ...", and the name can contain any character. */
	state = strrchr(text, ')');
	return length == 0 || (state != NULL && strchr(states, state[2]) != NULL);
}

static bool
reach_state_by(const Orphans *orphans, const char *states, uint64 deadline_ns)
{
	int			count = orphans->count;

	for (;;)
	{
		while (count > 0 && is_in_state(orphans->pids[count - 1], states))
			count--;
		if (count == 0 || pg_replica_boottime_ns() >= deadline_ns)
			return count == 0;
		pg_usleep(1000);
	}
}

/*
 * Sends `signo` to the processes that are connected to a database, which may be about to acknowledge a commit, and
 * returns them. Kills the others, which could add WAL or keep a standby's WAL receiver waiting.
 */
static Orphans
signal_backends(int signo, Orphans *others)
{
	Orphans		backends = {palloc(sizeof(pid_t) * ProcGlobal->allProcCount), 0};
	OwnFile		program = {"exe"};
	OwnFile		directory = {"cwd"};

	others->pids = palloc(sizeof(pid_t) * ProcGlobal->allProcCount);
	others->count = 0;
	(void) stat("/proc/self/exe", &program.file);
	(void) stat("/proc/self/cwd", &directory.file);
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		pid_t		pid = proc->pid;
		bool		is_backend = OidIsValid(proc->databaseId);
		Orphans    *list = is_backend ? &backends : others;

		/*
		 * Signal only processes with our program and data directory. Before PostgreSQL 17, a free entry keeps its last
		 * process ID, which may now belong to another server.
		 */
		if (pid <= 0 || pid == MyProcPid || !has_same(pid, &directory) || !has_same(pid, &program))
			continue;
		if (kill(pid, is_backend ? signo : SIGKILL) == 0)
			list->pids[list->count++] = pid;
	}
	return backends;
}

/* Returns true once no backend can run again, or false if that is not certain after `wait_ms`. */
bool
orphans_halt(uint64 wait_ms, int *count)
{
	uint64		deadline_ns = deadline_in(wait_ms);
	Orphans		others;
	Orphans		backends = signal_backends(HALT_SIGNAL, &others);

	*count = backends.count;
	/*
	 * Any stopped backend counts as halted. One that somebody else has stopped runs the handler as soon as it is
	 * continued.
	 */
	if (reach_state_by(&backends, STOPPED_OR_ENDED, deadline_in(STOP_WAIT_MS)))
		return true;
	for (int i = 0; i < backends.count; i++)
		(void) kill(backends.pids[i], SIGKILL);
	return reach_state_by(&backends, ENDED, deadline_ns);
}

/* Kills the halted backends once the failover has had a head start. Any process that remains would block the next start. */
void
orphans_remove(int halted)
{
	uint64		deadline_ns;
	Orphans		backends;
	Orphans		others;

	pg_usleep(Min(halted * DELAY_PER_BACKEND_MS, LONGEST_DELAY_MS) * 1000L);
	backends = signal_backends(SIGKILL, &others);
	deadline_ns = deadline_in(EXIT_WAIT_MS);
	(void) reach_state_by(&backends, ENDED, deadline_ns);
	(void) reach_state_by(&others, ENDED, deadline_ns);
}
