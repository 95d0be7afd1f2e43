/*
 * socket_path.h
 *		Where the agent's local socket is.
 */
#ifndef PG_REPLICA_SOCKET_PATH_H
#define PG_REPLICA_SOCKET_PATH_H

#pragma GCC visibility push(hidden)

/* <first unix_socket_directories entry>/.s.pg_replica.<port>; NULL when there is none, with *problem set. */
extern char *pg_replica_socket_directory(char **problem);
extern char *pg_replica_socket_path(char **problem);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SOCKET_PATH_H */
