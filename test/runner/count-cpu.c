/*
 * count-cpu PROGRAM [ARGUMENT]...
 *
 * Runs a program, prints "#cpu SECONDS", and ends as the program did. Unlike time(1), it adopts orphans, so the figure
 * includes servers that pg_ctl has started and agents that have outlived their server.
 */
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/times.h>
#include <sys/wait.h>
#include <unistd.h>

int
main(int argc, char **argv)
{
	struct tms	used;
	pid_t		child;
	pid_t		ended;
	int			status;

	if (argc < 2 || prctl(PR_SET_CHILD_SUBREAPER, 1) != 0 || (child = fork()) < 0)
	{
		perror("count-cpu");
		return 127;
	}
	if (child == 0)
	{
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		execvp(argv[1], argv + 1);
		perror(argv[1]);
		return 127;
	}
	/* The terminal signals the program too, which may have to clean up. */
	signal(SIGINT, SIG_IGN);
	while ((ended = wait(&status)) != child)
		if (ended < 0)
			return 127;
	while (waitpid(-1, NULL, WNOHANG) > 0)
		;
	times(&used);
	dprintf(STDOUT_FILENO, "\n#cpu %.2f\n", (double) (used.tms_cutime + used.tms_cstime) / sysconf(_SC_CLK_TCK));
	if (WIFEXITED(status))
		return WEXITSTATUS(status);
	raise(WTERMSIG(status));
	return 128 + WTERMSIG(status);
}
