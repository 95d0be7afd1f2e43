/*
 * socket_path.c
 *		Where the agent's local socket is.
 */
#include "postgres.h"

#include <sys/un.h>

#include "postmaster/postmaster.h"
#include "utils/varlena.h"

#include "config/socket_path.h"

/* The first of unix_socket_directories. The agent's socket must not be in the data directory: pg_rewind fails on it. */
char *
pg_replica_socket_directory(char **problem)
{
	char	   *copy = pstrdup(Unix_socket_directories ? Unix_socket_directories : "");
	List	   *directories = NIL;
	char	   *first;

	if (!SplitDirectoriesString(copy, ',', &directories) || directories == NIL)
	{
		*problem = "unix_socket_directories is empty";
		return NULL;
	}
	first = linitial(directories);
	if (first[0] != '/')
	{
		*problem = psprintf("the first entry of unix_socket_directories, \"%s\", is not a directory with a full path",
							first);
		return NULL;
	}
	return first;
}

char *
pg_replica_socket_path(char **problem)
{
	char	   *directory = pg_replica_socket_directory(problem);
	char	   *path;

	if (directory == NULL)
		return NULL;
	path = psprintf("%s/.s.pg_replica.%d", directory, PostPortNumber);
	if (strlen(path) >= sizeof(((struct sockaddr_un *) NULL)->sun_path))
	{
		*problem = psprintf("the path \"%s\" is too long for a socket (at most %d bytes)", path,
							(int) sizeof(((struct sockaddr_un *) NULL)->sun_path) - 1);
		return NULL;
	}
	return path;
}
