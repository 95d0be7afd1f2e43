/*
 * agent_process.c
 *		Starts the agent and manages the non-blocking, line-based pipe to it.
 *
 * The agent runs in its own session, because PostgreSQL signals its children's process groups at shutdown and the agent
 * must briefly outlive the server to release its lease. The agent exits when fd 3 closes, so it needs no parent-death
 * signal. It is never killed from here: if it were reparented to a postmaster running as PID 1, its death by a signal
 * would look like a backend crash.
 */
#include "postgres.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "miscadmin.h"
#include "postmaster/postmaster.h"

#include "log/log_relay.h"
#include "supervisor/agent_process.h"

#define AGENT_OUT_MAX (1024 * 1024)
/* "#!/usr/bin/env node", and a comment with a SHA-256 digest; see scripts/bundle.mjs. */
#define BUILD_LINES_LENGTH 94

/* Everything the child needs. It is prepared before fork, after which only async-signal-safe calls are allowed. */
typedef struct SpawnPlan
{
	char	   *program;
	char	   *argv[4];
	bool		is_node;		/* the program is Node.js itself, not a wrapper or pg_replica */
	int			socket_fd;
	int			postmaster_fd;
	int			null_fd;
	int			max_fd;
} SpawnPlan;

void
agent_process_init(AgentProcess *agent)
{
	agent->pid = 0;
	agent->fd = -1;
	initStringInfo(&agent->in);
	initStringInfo(&agent->out);
	agent->skipping = false;
	agent->broken = false;
}

static bool
is_program(const char *path)
{
	struct stat status;

	return stat(path, &status) == 0 && S_ISREG(status.st_mode) && access(path, X_OK) == 0;
}

/*
 * Resolves pg_replica.node_path: a path, or a name searched for in PATH, /usr/bin and /usr/local/bin. The default
 * name prefers the private runtime beside the server's program. Returns NULL if there is no such program.
 */
static char *
find_program(const char *name)
{
	const char *path = getenv("PATH");
	char	   *places;
	char	   *rest = NULL;

	if (strchr(name, '/') != NULL)
		return is_program(name) ? pstrdup(name) : NULL;
	if (strcmp(name, "node") == 0)
	{
		char		private_runtime[MAXPGPATH];

		/* Before PostgreSQL 15, canonicalize_path() leaves a ".." in the middle of a path. */
		strlcpy(private_runtime, my_exec_path, sizeof(private_runtime));
		get_parent_directory(private_runtime);
		join_path_components(private_runtime, private_runtime, "pg_replica_node");
		if (is_program(private_runtime))
			return pstrdup(private_runtime);
	}
	places = psprintf("%s:/usr/bin:/usr/local/bin", path ? path : "");
	for (char *place = strtok_r(places, ":", &rest); place != NULL; place = strtok_r(NULL, ":", &rest))
	{
		char	   *candidate = psprintf("%s/%s", place, name);

		if (is_program(candidate))
			return candidate;
		pfree(candidate);
	}
	return NULL;
}

/* Reads the first lines of a bundle, which name its build. */
static bool
read_build(const char *path, char *build)
{
	int			fd = open(path, O_RDONLY | O_CLOEXEC);
	bool		whole = fd >= 0 && read(fd, build, BUILD_LINES_LENGTH) == BUILD_LINES_LENGTH;

	if (fd >= 0)
		close(fd);
	return whole;
}

static bool
is_same_build(const char *path, const char *other_path)
{
	char		build[BUILD_LINES_LENGTH];
	char		other_build[BUILD_LINES_LENGTH];

	return read_build(path, build) && read_build(other_path, other_build) &&
		memcmp(build, other_build, BUILD_LINES_LENGTH) == 0;
}

/*
 * Every release installs the complete program, pg_replica.mjs. The agent's own bundle takes less memory, but may be
 * left over from before a downgrade, or belong to an installation that has not finished.
 */
static char *
bundle_path(void)
{
	char		share[MAXPGPATH];
	char	   *complete;
	char	   *agent;

	get_share_path(my_exec_path, share);
	complete = psprintf("%s/pg_replica/pg_replica.mjs", share);
	agent = psprintf("%s/pg_replica/agent/agent.cjs", share);
	if (is_same_build(complete, agent) && is_same_build(complete, psprintf("%s/pg_replica/agent/tasks.cjs", share)))
		return agent;
	return complete;
}

/* Duplicates fd above 0..4, so that dup2 in the child cannot overwrite its own source. */
static int
duplicate_high(int fd)
{
	return fcntl(fd, F_DUPFD_CLOEXEC, 10);
}

static void
close_from(int first, int max_fd)
{
#ifdef SYS_close_range
	if (syscall(SYS_close_range, (unsigned int) first, ~0U, 0) == 0)
		return;
#endif
	for (int fd = first; fd < max_fd; fd++)
		(void) close(fd);
}

/*
 * These options save memory: a young generation of a few MB instead of 48, and one thread for the mostly idle garbage
 * collector (0 would mean one per CPU). NODE_OPTIONS in the server's environment overrides them.
 */
static const char *const node_options = "--max-semi-space-size=1 --v8-pool-size=1";

/*
 * V8 parses the agent's source into blocks of 32 kB.  As mappings of their own they go back to the operating system;
 * in glibc's heap they would leave several MB of holes.  One arena is enough for threads that mostly wait.
 */
static const char *const malloc_tunables = "glibc.malloc.mmap_threshold=30000:glibc.malloc.arena_max=1";

/* Runs in the child, which cannot log. A failed exec exits with code 1, which the parent reports. */
static void
run_agent(const SpawnPlan *plan)
{
	struct sigaction action;
	sigset_t	none;

	memset(&action, 0, sizeof(action));
	action.sa_handler = SIG_DFL;
	sigemptyset(&action.sa_mask);
	for (int signal_number = 1; signal_number < NSIG; signal_number++)
		(void) sigaction(signal_number, &action, NULL);
	(void) setsid();
	pg_replica_bypass_log_relay();
	if (dup2(plan->null_fd, 0) < 0 || dup2(2, 1) < 0 || dup2(plan->socket_fd, 3) < 0 ||
		dup2(plan->postmaster_fd, 4) < 0)
		_exit(1);
	close_from(5, plan->max_fd);
	sigemptyset(&none);
	(void) sigprocmask(SIG_SETMASK, &none, NULL);
	if (getenv("NODE_OPTIONS") == NULL && setenv("NODE_OPTIONS", node_options, 0) == 0)
		(void) setenv("PG_REPLICA_TUNED_NODE", "1", 1);
	if (getenv("GLIBC_TUNABLES") == NULL && setenv("GLIBC_TUNABLES", malloc_tunables, 0) == 0)
		(void) setenv("PG_REPLICA_TUNED_MALLOC", "1", 1);
	/* Each recurring check can leave one thread blocked on a stalled volume; the Raft log needs another. */
	(void) setenv("UV_THREADPOOL_SIZE", "8", 0);

	/*
	 * V8 maps 512 MB for compiled code, all of which counts against the commit limit under strict overcommit. Only
	 * --jitless prevents that. pg_replica.sh does the same for the command.
	 */
	if (plan->is_node)
		execl(plan->program, plan->program, "--jitless", plan->argv[1], plan->argv[2], (char *) NULL);
	else
		execv(plan->program, plan->argv);
	_exit(1);
}

/* The standalone executable and the installed command both have this name, and both can locate the agent. */
static bool
is_pg_replica(const char *path)
{
	return strcmp(last_dir_separator(path) + 1, "pg_replica") == 0;
}

/* A wrapper script may not pass options on to Node.js. */
static bool
is_binary(const char *path)
{
	char		head[BUILD_LINES_LENGTH];

	return read_build(path, head) && memcmp(head, "#!", 2) != 0;
}

static bool
make_plan(const char *node_path, SpawnPlan *plan, char **problem)
{
	struct rlimit limit;
	int			argc = 0;

	plan->program = find_program(node_path);
	if (plan->program == NULL)
	{
		*problem = psprintf("could not find the Node.js program \"%s\": set pg_replica.node_path to its full path, "
							"or to that of the self-contained pg_replica", node_path);
		return false;
	}
	plan->is_node = !is_pg_replica(plan->program) && is_binary(plan->program);
	plan->argv[argc++] = plan->program;
	if (!is_pg_replica(plan->program))
	{
		char	   *bundle = bundle_path();

		if (access(bundle, R_OK) != 0)
		{
			*problem = psprintf("could not read the agent's program \"%s\": %m (is pg_replica installed completely?)",
								bundle);
			return false;
		}
		plan->argv[argc++] = bundle;
	}
	plan->argv[argc++] = "agent";
	plan->argv[argc] = NULL;
	plan->max_fd = getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < 65536 ? (int) limit.rlim_cur : 65536;
	return true;
}

/* Forks with all signals blocked: the worker's handlers must not run in the child, which shares its latch. */
static pid_t
fork_agent(const SpawnPlan *plan)
{
	sigset_t	all;
	sigset_t	old;
	pid_t		pid;

	sigfillset(&all);
	sigprocmask(SIG_SETMASK, &all, &old);
	pid = fork();
	if (pid == 0)
		run_agent(plan);
	sigprocmask(SIG_SETMASK, &old, NULL);
	return pid;
}

static void
close_if_open(int fd)
{
	if (fd >= 0)
		close(fd);
}

/*
 * The postmaster's children give up its protection from the OOM killer. The supervisor takes it back, and the agent
 * inherits it, because they have to hand over after the killer has struck. Linux lets a process return to the last
 * value that was set with privileges.
 */
static void
regain_oom_protection(void)
{
	char		path[MAXPGPATH];
	char		score[16];
	ssize_t		length;
	int			fd;

	if (getenv("PG_OOM_ADJUST_FILE") == NULL)
		return;
	snprintf(path, sizeof(path), "/proc/%d/oom_score_adj", (int) PostmasterPid);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	length = fd < 0 ? -1 : read(fd, score, sizeof(score));
	close_if_open(fd);
	if (length <= 0)
		return;
	fd = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
	if (fd < 0 || write(fd, score, length) != length)
		ereport(LOG, (errmsg("pg_replica: could not protect the agent from the OOM killer: %m")));
	close_if_open(fd);
}

bool
agent_process_start(AgentProcess *agent, const char *node_path, char **problem)
{
	SpawnPlan	plan;
	int			ends[2] = {-1, -1};
	int			saved_errno;

	agent_process_hang_up(agent);
	if (!make_plan(node_path, &plan, problem))
		return false;

	regain_oom_protection();
	plan.socket_fd = plan.postmaster_fd = plan.null_fd = -1;
	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends) == 0 &&
		(plan.socket_fd = duplicate_high(ends[1])) >= 0 &&
		(plan.postmaster_fd = duplicate_high(postmaster_alive_fds[POSTMASTER_FD_WATCH])) >= 0 &&
		(plan.null_fd = open("/dev/null", O_RDWR | O_CLOEXEC)) >= 0)
		agent->pid = fork_agent(&plan);
	else
		agent->pid = -1;
	saved_errno = errno;
	close_if_open(ends[1]);
	close_if_open(plan.socket_fd);
	close_if_open(plan.postmaster_fd);
	close_if_open(plan.null_fd);
	if (agent->pid < 0)
	{
		close_if_open(ends[0]);
		agent->pid = 0;
		errno = saved_errno;
		*problem = psprintf("could not start the agent: %m");
		return false;
	}
	agent->fd = ends[0];
	return true;
}

void
agent_process_hang_up(AgentProcess *agent)
{
	close_if_open(agent->fd);
	agent->fd = -1;
	resetStringInfo(&agent->in);
	resetStringInfo(&agent->out);
	agent->skipping = false;
	agent->broken = false;
}

/* Passes each complete line of `in` to the handler and keeps the partial line that remains. */
static void
take_lines(AgentProcess *agent, void (*handle) (const char *line, void *arg), void *arg)
{
	char	   *start = agent->in.data;
	char	   *end = agent->in.data + agent->in.len;
	char	   *newline;

	while ((newline = memchr(start, '\n', end - start)) != NULL)
	{
		*newline = '\0';
		if (!agent->skipping)
			handle(start, arg);
		agent->skipping = false;
		start = newline + 1;
	}
	if (agent->skipping)
		start = end;
	else if (end - start > AGENT_LINE_MAX)
	{
		/* The line is longer than any message. Pass on its beginning, which is logged as invalid. */
		start[200] = '\0';
		handle(start, arg);
		agent->skipping = true;
		start = end;
	}
	agent->in.len = end - start;
	memmove(agent->in.data, start, agent->in.len);
	agent->in.data[agent->in.len] = '\0';
}

bool
agent_process_read(AgentProcess *agent, void (*handle) (const char *line, void *arg), void *arg)
{
	char		chunk[8192];

	/* Limit the rounds so that signals and postmaster death are still handled. */
	for (int round = 0; round < 32 && agent->fd >= 0; round++)
	{
		ssize_t		got = recv(agent->fd, chunk, sizeof(chunk), 0);

		if (got > 0)
		{
			appendBinaryStringInfo(&agent->in, chunk, (int) got);
			take_lines(agent, handle, arg);
			continue;
		}
		if (got < 0 && errno == EINTR)
			continue;
		return got < 0 && (errno == EAGAIN || errno == EWOULDBLOCK);
	}
	return agent->fd >= 0;
}

void
agent_process_flush(AgentProcess *agent)
{
	int			sent = 0;

	while (agent->fd >= 0 && sent < agent->out.len)
	{
		ssize_t		taken = send(agent->fd, agent->out.data + sent, agent->out.len - sent, MSG_NOSIGNAL);

		if (taken > 0)
			sent += (int) taken;
		else if (taken < 0 && errno == EINTR)
			continue;
		else
		{
			if (taken < 0 && errno != EAGAIN && errno != EWOULDBLOCK)
				agent->broken = true;
			break;
		}
	}
	agent->out.len -= sent;
	memmove(agent->out.data, agent->out.data + sent, agent->out.len);
	agent->out.data[agent->out.len] = '\0';
}

void
agent_process_send(AgentProcess *agent, const char *line)
{
	if (agent->fd < 0 || agent->broken)
		return;
	/* Disconnect an agent that has left a megabyte unread. Dropping only some messages would be worse. */
	if (agent->out.len + strlen(line) + 1 > AGENT_OUT_MAX)
	{
		agent->broken = true;
		return;
	}
	appendStringInfoString(&agent->out, line);
	appendStringInfoChar(&agent->out, '\n');
	agent_process_flush(agent);
}
