/* writer URI SQL: runs SQL every 10 ms through libpq and prints each result. It reconnects after any error. */
#include <libpq-fe.h>
#include <stdio.h>
#include <unistd.h>

int
main(int argc, char **argv)
{
	if (argc != 3)
		return 2;
	setlinebuf(stdout);
	for (;; usleep(50000))
	{
		PGconn	   *connection = PQconnectdb(argv[1]);
		PGresult   *result;

		while (PQresultStatus(result = PQexec(connection, argv[2])) == PGRES_TUPLES_OK)
		{
			puts(PQgetvalue(result, 0, 0));
			PQclear(result);
			usleep(10000);
		}
		fprintf(stderr, "failed: %s", PQerrorMessage(connection));
		PQclear(result);
		PQfinish(connection);
	}
}
