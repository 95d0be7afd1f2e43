/*
 * pg_replica_supervise: the resident part of "pg_replica supervise", a minimal service manager.
 *
 * It runs prepare before each start, and restarts the server whenever it exits.  SIGTERM and SIGINT request a fast
 * shutdown, whose time limits the agent enforces; SIGQUIT requests an immediate one.  SIGHUP is passed on.
 * The agent sends SIGUSR1 before it stops the server for a restart or a rejoin, which then follows without the restart delay.
 *
 * Options are parsed only by the pg_replica command, which turns them into a plan (src/cli/service/supervise.ts):
 *
 *	 pg_replica_supervise COMMAND...		 runs the command, and then the plan that it wrote, if any
 *	 pg_replica_supervise --plan WORD...	 runs the plan, after the command has replaced itself with this program
 *
 * The words of a plan are the data directory, the directory of the server's programs, the log file or "", the restart
 * delay, and three lists that each begin with their length: the pg_replica command, the arguments for prepare, and the
 * arguments for the server.  A command writes them, each followed by a zero byte, to the descriptor that
 * PG_REPLICA_PLAN names as "PID:FD".
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif

#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <limits.h>
#include <pwd.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* As in src/cli/errors.ts. */
#define EXIT_DONE 0
#define EXIT_FAILED 1
#define EXIT_REFUSED 2

/*
 * No agent runs between two failed starts.  After 10 s without one, an election stops waiting for a crashed primary
 * (silenceLimitMs in src/control/failover/election/wait-for-commits.ts).
 */
#define LONGEST_BACKOFF_MS 5000
/* A start that lasts this long, including prepare, resets the restart backoff. */
#define STABLE_MS 3000
#define AGENT_GRACE_MS 1000
#ifndef SLOW_STOP_MS
#define SLOW_STOP_MS 30000
#endif
#define NEVER INT64_MAX

typedef struct Words
{
	int			count;
	char	  **words;
} Words;

typedef struct Plan
{
	const char *pgdata;
	char	   *bindir;
	const char *log_file;
	int			delay_ms;
	Words		command;
	Words		prepare_arguments;
	Words		server_arguments;
} Plan;

/* These are blocked, and taken with sigtimedwait.  That also works for process 1, which has no default actions. */
static sigset_t handled;

/* Children inherit this descriptor, so their output is complete even if this process dies. */
static int	log_fd = STDERR_FILENO;
static pid_t child = 0;
static bool child_is_server = false;
static bool stopping = false;
static bool restart_requested = false;

static void
__attribute__((noreturn, format(printf, 1, 2)))
fatal(const char *format, ...)
{
	va_list		arguments;

	fputs("error: ", stderr);
	va_start(arguments, format);
	vfprintf(stderr, format, arguments);
	va_end(arguments);
	fputc('\n', stderr);
	exit(EXIT_FAILED);
}

/* A failed write is ignored, so that the server keeps running even if the log volume is full or broken. */
static void
__attribute__((format(printf, 1, 2)))
say(const char *format, ...)
{
	char		text[2 * PATH_MAX];
	char		date[32];
	struct timespec now;
	struct tm	utc;
	va_list		arguments;

	va_start(arguments, format);
	vsnprintf(text, sizeof(text), format, arguments);
	va_end(arguments);
	clock_gettime(CLOCK_REALTIME, &now);
	strftime(date, sizeof(date), "%Y-%m-%dT%H:%M:%S", gmtime_r(&now.tv_sec, &utc));
	dprintf(log_fd, "%s.%03dZ pg_replica supervise: %s\n", date, (int) (now.tv_nsec / 1000000), text);
}

static void
say_terminated(const char *program, int number)
{
#define NAMED(signal) [signal] = #signal
	static const char *const names[NSIG] = {
		NAMED(SIGHUP), NAMED(SIGINT), NAMED(SIGQUIT), NAMED(SIGILL), NAMED(SIGTRAP), NAMED(SIGABRT), NAMED(SIGBUS),
		NAMED(SIGFPE), NAMED(SIGKILL), NAMED(SIGUSR1), NAMED(SIGSEGV), NAMED(SIGUSR2), NAMED(SIGPIPE), NAMED(SIGALRM),
		NAMED(SIGTERM), NAMED(SIGXCPU), NAMED(SIGXFSZ), NAMED(SIGSYS)
	};

	if (names[number] != NULL)
		say("%s was terminated by %s", program, names[number]);
	else
		say("%s was terminated by SIG%d", program, number);
}

static int64_t
now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (int64_t) now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

/* Returns the next signal, or 0 at the deadline. */
static int
next_signal(int64_t deadline_ms, siginfo_t *info)
{
	for (;;)
	{
		int64_t		left_ms = deadline_ms - now_ms();
		struct timespec left = {0, 0};
		int			number;

		if (left_ms > 0)
		{
			left.tv_sec = left_ms / 1000;
			left.tv_nsec = left_ms % 1000 * 1000000;
		}
		number = sigtimedwait(&handled, info, deadline_ms == NEVER ? NULL : &left);
		if (number > 0)
			return number;
		if (errno != EINTR)
			return 0;
	}
}

static void
take_signals(void)
{
	static const int numbers[] = {SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGCHLD, SIGUSR1, SIGPIPE, SIGXFSZ};

	sigemptyset(&handled);
	for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++)
		sigaddset(&handled, numbers[i]);
	sigprocmask(SIG_SETMASK, &handled, NULL);
	for (int number = 1; number < NSIG; number++)
		signal(number, SIG_DFL);
}

static void
release_signals(void)
{
	sigset_t	none;

	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
}

static bool
is_stop(int number)
{
	return number == SIGTERM || number == SIGINT || number == SIGQUIT;
}

/* Reaps every child that has ended, including the orphans that process 1 inherits.  Returns true if `child` was one. */
static bool
reap(siginfo_t *ended)
{
	bool		found = false;

	for (;;)
	{
		siginfo_t	info = {0};

		if (waitid(P_ALL, 0, &info, WEXITED | WNOHANG) != 0 || info.si_pid == 0)
			return found;
		if (info.si_pid == child)
		{
			*ended = info;
			child = 0;
			found = true;
		}
	}
}

/* Waits without a child.  A request to stop ends the wait if `interruptible`. */
static void
pause_for(int ms, bool interruptible)
{
	int64_t		deadline_ms = now_ms() + ms;
	siginfo_t	info;
	int			number;

	while (!(interruptible && stopping) && (number = next_signal(deadline_ms, &info)) != 0)
	{
		stopping |= is_stop(number);
		(void) reap(&info);
	}
}

/* Runs in the child. */
static void
__attribute__((noreturn))
execute(Words program, Words arguments)
{
	char	  **argv = calloc(program.count + arguments.count + 1, sizeof(char *));
	int			null_fd = open("/dev/null", O_RDONLY);

	if (argv != NULL && null_fd >= 0 && dup2(null_fd, STDIN_FILENO) >= 0 &&
		dup2(log_fd, STDOUT_FILENO) >= 0 && dup2(log_fd, STDERR_FILENO) >= 0)
	{
		memcpy(argv, program.words, program.count * sizeof(char *));
		memcpy(argv + program.count, arguments.words, arguments.count * sizeof(char *));
		/* Node.js leaves a pipe non-blocking, and PostgreSQL drops a log message that it cannot write at once. */
		(void) fcntl(STDERR_FILENO, F_SETFL, fcntl(STDERR_FILENO, F_GETFL) & ~O_NONBLOCK);
		for (int fd = STDERR_FILENO + 1; fd < 1024; fd++)
			(void) fcntl(fd, F_SETFD, FD_CLOEXEC);
		release_signals();
		execvp(argv[0], argv);
	}
	say("%s: %s", program.words[0], strerror(errno));
	_exit(EXIT_FAILED);
}

static void
on_slow_stop(void)
{
	/* Interrupting the shutdown checkpoint would cause crash recovery and could leave WAL unsent or unarchived. */
	if (child_is_server)
	{
		say("waiting for the server to shut down; for an immediate shutdown, send SIGQUIT to process %d", (int) getpid());
		return;
	}
	/* prepare records each step and resumes at the next start. */
	say("prepare did not exit within %d ms; killing it", SLOW_STOP_MS);
	kill(child, SIGKILL);
}

/* Returns the child's exit status, or 1 if a signal terminated it. */
static int
run_child(Words program, Words arguments, bool is_server)
{
	int64_t		slow_stop_ms = NEVER;
	pid_t		pid = fork();
	siginfo_t	info;

	if (pid < 0)
	{
		say("%s: %s", program.words[0], strerror(errno));
		return EXIT_FAILED;
	}
	if (pid == 0)
		execute(program, arguments);
	child = pid;
	child_is_server = is_server;
	while (!reap(&info))
	{
		int			number = next_signal(slow_stop_ms, &info);

		if (number == 0)
		{
			on_slow_stop();
			slow_stop_ms = now_ms() + SLOW_STOP_MS;
		}
		if (number == SIGHUP || (number == SIGQUIT && is_server))
			kill(child, number);
		restart_requested |= number == SIGUSR1 && is_server;
		if (is_stop(number) && !stopping)
		{
			stopping = true;
			kill(child, is_server ? SIGINT : SIGTERM);
			slow_stop_ms = now_ms() + SLOW_STOP_MS;
		}
	}
	if (info.si_code == CLD_EXITED)
		return info.si_status;
	say_terminated(program.words[0], info.si_status);
	return EXIT_FAILED;
}

/*
 * After a major upgrade, prepare names the directory of the matching programs in a file.  Returns true if that is not
 * the configured directory and has the program `name`, whose path is then in `path`.
 */
static bool
find_upgraded(const Plan *plan, const char *name, char path[PATH_MAX])
{
	char		bindir[PATH_MAX];
	ssize_t		length;
	int			fd;

	if (snprintf(path, PATH_MAX, "%s/pg_replica/bindir", plan->pgdata) >= PATH_MAX ||
		(fd = open(path, O_RDONLY | O_NONBLOCK)) < 0)
		return false;
	length = read(fd, bindir, sizeof(bindir) - 1);
	close(fd);
	bindir[length < 0 ? 0 : length] = '\0';
	bindir[strcspn(bindir, "\n")] = '\0';
	return bindir[0] == '/' && strcmp(bindir, plan->bindir) != 0 &&
		snprintf(path, PATH_MAX, "%s/%s", bindir, name) < PATH_MAX && access(path, X_OK) == 0;
}

static int
run_prepare(const Plan *plan)
{
	char		path[PATH_MAX];
	char	   *word = path;
	Words		command = find_upgraded(plan, "pg_replica", path) ? (Words) {1, &word} : plan->command;
	int			status = run_child(command, plan->prepare_arguments, false);

	if (status != EXIT_DONE)
		say("prepare exited with status %d", status);
	return status;
}

static void
run_server(const Plan *plan)
{
	char		path[PATH_MAX];
	char	   *word = path;
	Words		program = {1, &word};

	if (!find_upgraded(plan, "postgres", path))
		snprintf(path, sizeof(path), "%s/postgres", plan->bindir);
	say("the server exited with status %d", run_child(program, plan->server_arguments, true));
}

/* The pause after `quick_ends` short-lived starts in a row.  It is never shorter than the configured `delay_ms`. */
static int
restart_delay(int delay_ms, int quick_ends)
{
	double		backoff_ms = delay_ms > 1 ? delay_ms : 1;

	if (quick_ends == 0)
		return delay_ms;
	for (int i = 1; i < quick_ends && backoff_ms < LONGEST_BACKOFF_MS; i++)
		backoff_ms *= 1.5;
	if (backoff_ms > LONGEST_BACKOFF_MS)
		backoff_ms = LONGEST_BACKOFF_MS;
	return backoff_ms > delay_ms ? (int) backoff_ms : delay_ms;
}

static int
supervise(const Plan *plan)
{
	int			quick_ends = 0;
	struct rlimit files;
	char		own_pid[16];

	if (plan->log_file[0] != '\0' && (log_fd = open(plan->log_file, O_WRONLY | O_APPEND | O_CREAT, 0600)) < 0)
		fatal("could not open log file \"%s\": %s", plan->log_file, strerror(errno));
	/* Node.js does the same, so the server has the same limit however it was started. */
	if (getrlimit(RLIMIT_NOFILE, &files) == 0)
	{
		files.rlim_cur = files.rlim_max;
		(void) setrlimit(RLIMIT_NOFILE, &files);
	}
	setenv("PG_REPLICA_FOLLOWS_BINDIR", "1", 1);
	snprintf(own_pid, sizeof(own_pid), "%d", (int) getpid());
	setenv("PG_REPLICA_SUPERVISE_PID", own_pid, 1);

	while (!stopping)
	{
		int64_t		began_ms = now_ms();
		int			prepared = run_prepare(plan);

		/* Takes a request to stop that arrived while prepare was exiting. */
		pause_for(0, true);
		if (stopping)
			break;
		if (prepared == EXIT_REFUSED)
		{
			say("prepare failed with an error that needs an operator; exiting");
			return EXIT_REFUSED;
		}
		if (prepared == EXIT_DONE)
			run_server(plan);
		/* One quick exit is normal, since a rejoin stops the server at once.  Repeated ones cause a backoff. */
		quick_ends = now_ms() - began_ms >= STABLE_MS ? 0 : quick_ends + 1;
		if (restart_requested && quick_ends <= 1 && !stopping)
			say("restarting the server at once, as its agent has requested");
		else
			pause_for(restart_delay(plan->delay_ms, quick_ends), true);
		restart_requested = false;
	}

	/*
	 * A container kills its remaining processes when this one exits, including an agent that is recording the
	 * shutdown.
	 */
	if (getpid() == 1 || getppid() == 1)
		pause_for(AGENT_GRACE_MS, false);
	say("stopped");
	return EXIT_DONE;
}

static Words
take_words(Words *rest, int count)
{
	Words		taken = {count, rest->words};

	if (count < 1 || count > rest->count)
		fatal("pg_replica_supervise does not match the pg_replica command; install both from the same release");
	rest->count -= count;
	rest->words += count;
	return taken;
}

static char *
take_word(Words *rest)
{
	return take_words(rest, 1).words[0];
}

static Plan
parse_plan(Words rest)
{
	Plan		plan;

	plan.pgdata = take_word(&rest);
	plan.bindir = take_word(&rest);
	plan.log_file = take_word(&rest);
	plan.delay_ms = atoi(take_word(&rest));
	plan.command = take_words(&rest, atoi(take_word(&rest)));
	plan.prepare_arguments = take_words(&rest, atoi(take_word(&rest)));
	plan.server_arguments = take_words(&rest, atoi(take_word(&rest)));
	return plan;
}

/* Reads words that each end with a zero byte. */
static Words
read_words(int fd)
{
	off_t		size = lseek(fd, 0, SEEK_END);
	char	   *text = size < 0 ? NULL : calloc(size + 1, 1);
	Words		found = {0, size < 0 ? NULL : calloc(size + 1, sizeof(char *))};

	if (text == NULL || found.words == NULL || pread(fd, text, size, 0) != size)
		fatal("could not read the command's plan: %s", strerror(errno));
	for (char *word = text; word < text + size; word += strlen(word) + 1)
		found.words[found.count++] = word;
	return found;
}

/* On a machine that setup has configured, the command gives up root, and so must this process. */
static void
become_user(uid_t uid)
{
	struct passwd *user = getpwuid(uid);

	if (user == NULL || initgroups(user->pw_name, user->pw_gid) != 0 || setgid(user->pw_gid) != 0 || setuid(uid) != 0)
		fatal("could not change to user %d: %s", (int) uid, user == NULL ? "no such user" : strerror(errno));
	setenv("HOME", user->pw_dir, 1);
	setenv("USER", user->pw_name, 1);
	setenv("LOGNAME", user->pw_name, 1);
}

/* Runs the command in place of this process, as far as others can tell.  Returns only if it wrote a plan. */
static Words
run_command(char **argv)
{
	int			plan_fd = memfd_create("plan", 0);
	char		place[32];
	siginfo_t	info;
	Words		plan;

	snprintf(place, sizeof(place), "%d:%d", (int) getpid(), plan_fd);
	if (plan_fd < 0 || (child = fork()) < 0)
		fatal("could not run \"%s\": %s", argv[0], strerror(errno));
	if (child == 0)
	{
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		setenv("PG_REPLICA_PLAN", place, 1);
		release_signals();
		execvp(argv[0], argv);
		/* A shell's exit statuses. */
		fprintf(stderr, "error: could not run \"%s\": %s\n", argv[0], strerror(errno));
		_exit(errno == ENOENT ? 127 : 126);
	}
	while (!reap(&info))
	{
		int			number = next_signal(NEVER, &info);

		stopping |= is_stop(number);
		if (is_stop(number) || number == SIGHUP)
			kill(child, number);
	}
	if (info.si_code != CLD_EXITED)
	{
		release_signals();
		raise(info.si_status);
		/* Process 1 survives its own signal. */
		exit(128 + info.si_status);
	}
	plan = read_words(plan_fd);
	close(plan_fd);
	if (info.si_status != EXIT_DONE || plan.count == 0)
		exit(info.si_status);
	if (info.si_uid != getuid())
		become_user(info.si_uid);
	return plan;
}

/* Before version 16, the server does not start in a directory that it cannot enter, such as root's home. */
static void
leave_unusable_directory(void)
{
	char	   *current = getcwd(NULL, 0);

	if ((current == NULL || access(current, X_OK) != 0) && chdir("/") != 0)
		fatal("could not change directory to \"/\": %s", strerror(errno));
	free(current);
}

int
main(int argc, char **argv)
{
	Plan		plan;

	take_signals();
	/* Otherwise a file that is opened later would take the place of a closed standard stream. */
	for (int fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
		if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDWR) < 0)
			return EXIT_FAILED;
	if (argc > 1 && strcmp(argv[1], "--plan") == 0)
	{
		Words		words = {argc - 2, argv + 2};

		plan = parse_plan(words);
	}
	else if (argc > 1 && argv[1][0] != '-')
		plan = parse_plan(run_command(argv + 1));
	else
		fatal("pg_replica_supervise is run by \"pg_replica supervise\" and is not meant to be run directly");
	leave_unusable_directory();
	return supervise(&plan);
}
