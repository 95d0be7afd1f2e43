/*
 * own_logins.c
 *		Keeps pg_replica's own logins from running users' code, or waiting for a standby or a free connection.
 *
 * A login trigger or a session library can fail, block or write. In quorum mode a write waits for a standby, which may be the
 * very node that is logging in to be rewound. The server applies this rule, because only a superuser could ask for it at login.
 *
 * A login is ours if it has one of our application names and its role is a superuser or pg_replica.replication_user. Anyone can
 * choose a name, so the name only tells our sessions from the other sessions of these roles. PgBouncer sends no name;
 * pooler_lookup.c recognizes its lookup role.
 *
 * Commits that wait for a standby can also use up max_connections. The standby then makes an overflow login: a replication
 * connection to a database, which counts against max_wal_senders instead. Such a connection accepts SQL, but not the extended
 * query protocol that pg_rewind needs, so this file turns it into an ordinary session.
 */
#include "postgres.h"

#include "access/xact.h"
#include "libpq/auth.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "base/common.h"
#include "base/settings.h"
#include "fence/own_logins.h"

/*
 * Marks an overflow login (src/postgres/client/connection.ts). There is no such setting, so PostgreSQL refuses the login
 * unless this file removes the option. A client therefore never gets a WAL sender when it expects an ordinary session.
 */
#define OVERFLOW_OPTION "-c pg_replica_overflow=on"

static ClientAuthentication_hook_type previous_authentication = NULL;
static bool is_own_login = false;

#if PG_VERSION_NUM >= 170000
/*
 * Runs when the transaction that sets up the session ends. PostgreSQL then skips the login triggers, and also the update of
 * pg_database that follows the removal of the last one. Unlike event_triggers = off, this lets DDL fire its triggers.
 */
static void
forget_login_triggers(XactEvent event, void *arg)
{
	MyDatabaseHasLoginEventTriggers = false;
}
#endif

/* Call this before the session's libraries are loaded. It overrides the settings of the server, the database and the role. */
void
pg_replica_begin_own_login(void)
{
	if (is_own_login)
		return;
	is_own_login = true;
	SetConfigOption("session_preload_libraries", "", PGC_SUSET, PGC_S_OVERRIDE);
	SetConfigOption("local_preload_libraries", "", PGC_SUSET, PGC_S_OVERRIDE);
#if PG_VERSION_NUM >= 170000
	RegisterXactCallback(forget_login_triggers, NULL);
#elif PG_VERSION_NUM < 140000
	/* This version's pg_rewind creates a temporary table, which would fire event triggers. */
	SetConfigOption("session_replication_role", "replica", PGC_SUSET, PGC_S_OVERRIDE);
#endif
}

/* True if one of our sessions has itself asked not to wait for standbys, as pg_rewind does for that table. */
bool
pg_replica_own_commit_is_local(void)
{
	return is_own_login && synchronous_commit <= SYNCHRONOUS_COMMIT_LOCAL_FLUSH &&
		pg_replica_find_setting("synchronous_commit")->source == PGC_S_SESSION;
}

/* "pg_replica", "pg_replica PURPOSE", or a member's name, which its slot synchronization worker uses too. */
static bool
is_own_name(const char *name)
{
	return name != NULL && (strcmp(name, "pg_replica") == 0 || strncmp(name, "pg_replica ", strlen("pg_replica ")) == 0 ||
							strncmp(name, PG_REPLICA_MEMBER_PREFIX, strlen(PG_REPLICA_MEMBER_PREFIX)) == 0);
}

static bool
is_own_role(const char *name)
{
	Oid			role = get_role_oid(name, true);

	return OidIsValid(role) && (strcmp(name, pg_replica_replication_user) == 0 || superuser_arg(role));
}

/*
 * Runs when the transaction that sets up the session ends. PostgreSQL has then checked the REPLICATION attribute and skipped
 * the limits for ordinary connections, but has not called InitWalSender(). The postmaster thus stops this process like any
 * backend, and its PGPROC returns to the list from which it came.
 */
static void
become_ordinary_session(XactEvent event, void *arg)
{
	am_walsender = false;
	am_db_walsender = false;
}

static void
accept_overflow_login(Port *port)
{
	char	   *option = port->cmdline_options != NULL ? strstr(port->cmdline_options, OVERFLOW_OPTION) : NULL;

	if (option == NULL || !am_db_walsender)
		return;
	memset(option, ' ', strlen(OVERFLOW_OPTION));
	RegisterXactCallback(become_ordinary_session, NULL);
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (status != STATUS_OK || !is_own_name(port->application_name) || !is_own_role(port->user_name))
		return;
	pg_replica_begin_own_login();
	accept_overflow_login(port);
}

void
pg_replica_install_own_logins(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
