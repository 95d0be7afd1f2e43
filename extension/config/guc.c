/*
 * guc.c
 *		The settings of pg_replica and their checks.
 *
 * A bad value in postgresql.conf for a setting of a preloaded library is by default only a WARNING, and the default is
 * used instead. For a cluster's identity that would be dangerous, so a real server start with one is refused.
 */
#include "postgres.h"

#include <ctype.h>
#include <limits.h>

#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

#include "base/json_writer.h"
#include "base/lease.h"
#include "base/settings.h"
#include "config/guc.h"
#include "config/pooler_lookup.h"
#include "config/sync_list.h"
#include "fence/sync_wait.h"
#include "pooled/pooled_session.h"

char	   *pg_replica_node_id = NULL;
char	   *pg_replica_peers = NULL;
int			pg_replica_raft_port = 7400;
char	   *pg_replica_listen_addresses = NULL;
int			pg_replica_http_port = 8008;
bool		pg_replica_bootstrap = false;
int			pg_replica_failover_timeout_ms = 3000;
char	   *pg_replica_advertise_dsn = NULL;
static char *pg_replica_tags = NULL;
static char *pg_replica_site = NULL;
char	   *pg_replica_secret_file = NULL;
char	   *pg_replica_tls_cert_file = NULL;
char	   *pg_replica_tls_key_file = NULL;
char	   *pg_replica_tls_ca_file = NULL;
char	   *pg_replica_http_token_file = NULL;
char	   *pg_replica_http_config_token_file = NULL;
char	   *pg_replica_http_tls_cert_file = NULL;
char	   *pg_replica_http_tls_key_file = NULL;
char	   *pg_replica_http_tls_ca_file = NULL;
bool		pg_replica_http_protect_reads = false;
char	   *pg_replica_node_path = NULL;
static int	pg_replica_log_level = 1;
int			pg_replica_maximum_lag_kb = 1024;
int			pg_replica_maximum_lag_time_ms = 10000;
static int	pg_replica_rebuild_max_rate_kb = 0;
static char *pg_replica_clone_command = NULL;
static int	pg_replica_clone_from = 0;
int			pg_replica_wal_space_reserve_mb = 64;
int			pg_replica_failover_delay_ms = 4000;
int			pg_replica_unresponsive_timeout_ms = 15000;
int			pg_replica_crash_recovery_timeout_ms = 30000;
int			pg_replica_pre_promote_timeout_ms = 30000;
int			pg_replica_drain_timeout_ms = -1;
static int	pg_replica_restart_after_update = 0;
int			pg_replica_reload_generation = 0;

/* A unit test compares this table with src/control/config/hooks.ts. */
PgReplicaShellHook pg_replica_shell_hooks[] = {
	{
		"prePromote", "pg_replica.pre_promote",
		"Shell command that must succeed before this node is promoted.",
		"If it fails, times out or cannot be run, the node is not promoted. Empty: none."
	},
	{
		"preSwitchover", "pg_replica.pre_switchover",
		"Shell command that must succeed before this primary stops for a switchover.",
		"If it fails or runs for more than a minute, the switchover is canceled unless forced. Empty: none."
	},
	{
		"onRoleChange", "pg_replica.on_role_change",
		"Shell command that the agent runs after this node's role has changed.",
		"A failure is logged and changes nothing. Empty: none."
	},
	{NULL}
};

static const struct config_enum_entry synchronous_options[] = {
	{"async", SYNCHRONOUS_ASYNC, false},
	{"quorum", SYNCHRONOUS_QUORUM, false},
	{NULL, 0, false}
};

static const struct config_enum_entry clone_from_options[] = {
	{"primary", 0, false},
	{"standby", 1, false},
	{"repository", 2, false},
	{NULL, 0, false}
};

static const struct config_enum_entry restart_after_update_options[] = {
	{"auto", 0, false},
	{"on", 1, false},
	{"off", 2, false},
	{"true", 1, true},
	{"false", 2, true},
	{"yes", 1, true},
	{"no", 2, true},
	{"1", 1, true},
	{"0", 2, true},
	{NULL, 0, false}
};

static const struct config_enum_entry log_level_options[] = {
	{"debug", 0, false},
	{"info", 1, false},
	{"warning", 2, false},
	{"error", 3, false},
	{NULL, 0, false}
};

#define NODE_ID_MAX 63
/* The range that pg_basebackup accepts, in kB/s. */
#define REBUILD_RATE_MIN 32
#define REBUILD_RATE_MAX 1048576
#define MAX_REQUIRED_STANDBYS 1000
#define NODE_ID_ADVICE "Use 1 to 63 of the characters a-z, 0-9, \"_\", \".\" and \"-\", for example \"db1\"."
#define PEERS_ADVICE "Write \"name=host:port,name=host:port\", for example \"a=10.0.0.1:7400,b=[fd00::2]:7400\"."
#define CUSTOM_TAGS_MAX 16
#define TAGS_ADVICE "Write for example \"nofailover, failover_priority=50, nosync, noloadbalance, tag_rack=r1\"."

static bool
valid_node_id(const char *name, size_t length)
{
	if (length < 1 || length > NODE_ID_MAX)
		return false;
	for (size_t i = 0; i < length; i++)
	{
		char		c = name[i];

		if (!((c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_' || c == '.' || c == '-'))
			return false;
	}
	return true;
}

/* Returns a copy of text[0..length) without surrounding whitespace. */
static char *
trimmed(const char *text, size_t length)
{
	while (length > 0 && strchr(" \t\r\n", text[0]) != NULL)
	{
		text++;
		length--;
	}
	while (length > 0 && strchr(" \t\r\n", text[length - 1]) != NULL)
		length--;
	return pnstrdup(text, length);
}

/* Splits at commas and trims the entries. An empty string has no entries. */
static List *
split_at_commas(const char *text)
{
	List	   *entries = NIL;
	const char *start = text;

	if (text[strspn(text, " \t\r\n")] == '\0')
		return NIL;
	for (;;)
	{
		const char *comma = strchr(start, ',');
		size_t		length = comma ? (size_t) (comma - start) : strlen(start);

		entries = lappend(entries, trimmed(start, length));
		if (comma == NULL)
			return entries;
		start = comma + 1;
	}
}

/* Parses decimal digits into a value within min..max. */
static bool
parse_whole_number(const char *text, long min, long max, int *value)
{
	char	   *end;
	long		number;

	if (text[0] == '\0' || strlen(text) > 10 || strspn(text, "0123456789") != strlen(text))
		return false;
	errno = 0;
	number = strtol(text, &end, 10);
	if (errno != 0 || *end != '\0' || number < min || number > max)
		return false;
	*value = (int) number;
	return true;
}

/* Parses one "name=host:port". On failure, returns false and sets *problem. */
static bool
parse_peer(const char *entry, PgReplicaPeer *peer, char **problem)
{
	const char *equals = strchr(entry, '=');
	const char *host;
	const char *host_end;
	const char *port;

	if (entry[0] == '\0')
	{
		*problem = pstrdup("The list contains an empty entry (a leading, trailing or repeated comma).");
		return false;
	}
	if (equals == NULL)
	{
		*problem = psprintf("The entry \"%s\" has no \"=\" between name and address.", entry);
		return false;
	}
	peer->name = trimmed(entry, equals - entry);
	if (!valid_node_id(peer->name, strlen(peer->name)))
	{
		*problem = psprintf("\"%s\" in the entry \"%s\" is not a valid node name.", peer->name, entry);
		return false;
	}
	host = equals + 1 + strspn(equals + 1, " \t");
	if (host[0] == '[')
	{
		host++;
		host_end = strchr(host, ']');
		if (host_end == NULL)
		{
			*problem = psprintf("The bracket of the IPv6 address in the entry \"%s\" is not closed.", entry);
			return false;
		}
		port = host_end + 1;
	}
	else
	{
		host_end = strchr(host, ':');
		if (host_end != NULL && strchr(host_end + 1, ':') != NULL)
		{
			*problem = psprintf("The entry \"%s\" has several colons; an IPv6 address must be enclosed in brackets.", entry);
			return false;
		}
		if (host_end == NULL)
			host_end = host + strlen(host);
		port = host_end;
	}
	if (port[0] != ':')
	{
		*problem = psprintf("The entry \"%s\" has no \":port\" after the host.", entry);
		return false;
	}
	peer->host = pnstrdup(host, host_end - host);
	if (peer->host[0] == '\0' || strpbrk(peer->host, " \t[]=\"'/\\") != NULL)
	{
		*problem = psprintf("\"%s\" in the entry \"%s\" is not a host name or address.", peer->host, entry);
		return false;
	}
	if (!parse_whole_number(port + 1, 1, 65535, &peer->port))
	{
		*problem = psprintf("\"%s\" in the entry \"%s\" is not a port (1 to 65535).", port + 1, entry);
		return false;
	}
	return true;
}

bool
pg_replica_parse_peers(const char *text, List **peers, char **problem, char **advice)
{
	ListCell   *cell;

	*peers = NIL;
	*advice = PEERS_ADVICE;
	foreach(cell, split_at_commas(text))
	{
		PgReplicaPeer *peer = palloc0(sizeof(PgReplicaPeer));
		ListCell   *other;

		if (!parse_peer(lfirst(cell), peer, problem))
			return false;
		foreach(other, *peers)
		{
			if (strcmp(((PgReplicaPeer *) lfirst(other))->name, peer->name) == 0)
			{
				*problem = psprintf("The node name \"%s\" appears more than once.", peer->name);
				*advice = "Give each node a unique name, and list it only once.";
				return false;
			}
		}
		*peers = lappend(*peers, peer);
	}
	return true;
}

/* Accepts "nosync", "nosync=true" and "nosync=false". A NULL value means true. */
static bool
parse_flag(const char *value, bool *flag)
{
	if (value == NULL || strcmp(value, "true") == 0 || strcmp(value, "on") == 0)
		*flag = true;
	else if (strcmp(value, "false") == 0 || strcmp(value, "off") == 0)
		*flag = false;
	else
		return false;
	return true;
}

static bool
is_tag_word(const char *word, const char *punctuation)
{
	for (const char *c = word; *c != '\0'; c++)
	{
		if (IS_HIGHBIT_SET(*c) || !(isalnum((unsigned char) *c) || (c != word && strchr(punctuation, *c) != NULL)))
			return false;
	}
	return word[0] != '\0' && strlen(word) <= NODE_ID_MAX;
}

/* A unit test compares the two functions below with src/control/state/tags.ts. */
typedef struct PgReplicaTags
{
	bool		nofailover;
	bool		nosync;
	bool		noloadbalance;
	bool		novote;
	int			failover_priority;
	char	   *replicatefrom;	/* or NULL */
	List	   *custom;			/* names and values, alternating */
} PgReplicaTags;

static bool
parse_tags(const char *text, PgReplicaTags *tags, char **problem, char **advice)
{
	ListCell   *cell;
	bool		ok;

	memset(tags, 0, sizeof(*tags));
	tags->failover_priority = 100;
	*advice = TAGS_ADVICE;
	foreach(cell, split_at_commas(text))
	{
		char	   *entry = lfirst(cell);
		char	   *equals = strchr(entry, '=');
		char	   *name = equals ? trimmed(entry, equals - entry) : entry;
		char	   *value = equals ? trimmed(equals + 1, strlen(equals + 1)) : NULL;

		if (strcmp(name, "nofailover") == 0)
			ok = parse_flag(value, &tags->nofailover);
		else if (strcmp(name, "nosync") == 0)
			ok = parse_flag(value, &tags->nosync);
		else if (strcmp(name, "noloadbalance") == 0)
			ok = parse_flag(value, &tags->noloadbalance);
		else if (strcmp(name, "novote") == 0)
			ok = parse_flag(value, &tags->novote);
		else if (strcmp(name, "replicatefrom") == 0)
		{
			ok = value != NULL && valid_node_id(value, strlen(value));
			if (!ok)
			{
				*problem = psprintf("\"%s\" needs a node name, as in \"replicatefrom=db2\".", entry);
				return false;
			}
			tags->replicatefrom = value;
		}
		else if (strncmp(name, "tag_", 4) == 0)
		{
			ok = is_tag_word(name + 4, "_") && (value == NULL || is_tag_word(value, "_.:/-")) &&
				list_length(tags->custom) < 2 * CUSTOM_TAGS_MAX;
			if (!ok)
			{
				*problem = psprintf("\"%s\" is not a valid custom tag.", entry);
				*advice = "A node can have 16 tags like \"tag_rack=r1\". Names and values have up to 63 letters, digits and "
					"underscores; values can also contain \".:/-\".";
				return false;
			}
			tags->custom = lappend(lappend(tags->custom, name + 4), value ? value : "true");
		}
		else if (strcmp(name, "failover_priority") == 0)
		{
			ok = value != NULL && parse_whole_number(value, 0, INT_MAX, &tags->failover_priority);
			if (!ok)
			{
				*problem = psprintf("\"%s\" needs a non-negative integer, as in \"failover_priority=100\".", entry);
				return false;
			}
		}
		else
		{
			*problem = psprintf("\"%s\" is not a recognized tag.", name);
			return false;
		}
		if (!ok)
		{
			*problem = psprintf("\"%s\": the value must be true or false, or omitted.", entry);
			return false;
		}
	}
	return true;
}

void
pg_replica_append_tags(StringInfo json)
{
	PgReplicaTags tags;
	char	   *problem;
	char	   *advice;

	(void) parse_tags(pg_replica_tags, &tags, &problem, &advice);
	json_begin_field(json, "tags");
	appendStringInfoChar(json, '{');
	json_append_flag(json, "nofailover", tags.nofailover);
	json_append_number(json, "failoverPriority", tags.failover_priority);
	json_append_flag(json, "nosync", tags.nosync);
	json_append_flag(json, "noloadbalance", tags.noloadbalance);
	if (pg_replica_site[0] != '\0')
		json_append_text(json, "site", pg_replica_site);
	if (tags.novote)
		json_append_flag(json, "novote", true);
	if (tags.replicatefrom != NULL)
		json_append_text(json, "replicatefrom", tags.replicatefrom);
	if (tags.custom != NIL)
	{
		json_begin_field(json, "custom");
		appendStringInfoChar(json, '{');
		for (int i = 0; i < list_length(tags.custom); i += 2)
			json_append_text(json, list_nth(tags.custom, i), list_nth(tags.custom, i + 1));
		appendStringInfoChar(json, '}');
	}
	appendStringInfoChar(json, '}');
}

/*
 * The parsers palloc, and a check hook can run in a long-lived context of the postmaster or supervisor, so run them in
 * a temporary context.
 */
static MemoryContext
enter_check_context(MemoryContext *old)
{
	MemoryContext context = AllocSetContextCreate(CurrentMemoryContext, "pg_replica setting", ALLOCSET_SMALL_SIZES);

	*old = MemoryContextSwitchTo(context);
	return context;
}

/* GUC_check_errdetail copies into the memory of error reporting, so it is called before the context is deleted. */
static bool
finish_check(MemoryContext context, MemoryContext old, bool ok, const char *problem, const char *advice)
{
	if (!ok)
	{
		GUC_check_errdetail("%s", problem);
		GUC_check_errhint("%s", advice);
	}
	MemoryContextSwitchTo(old);
	MemoryContextDelete(context);
	return ok;
}

static bool
check_node_id(char **value, void **extra, GucSource source)
{
	/* Empty is the default; an enabled server refuses to start with it (pg_replica.c). */
	if ((*value)[0] == '\0' || valid_node_id(*value, strlen(*value)))
		return true;
	GUC_check_errdetail("\"%s\" is not a valid node name.", *value);
	GUC_check_errhint("%s", NODE_ID_ADVICE);
	return false;
}

static bool
check_site(char **value, void **extra, GucSource source)
{
	if ((*value)[0] == '\0' || valid_node_id(*value, strlen(*value)))
		return true;
	GUC_check_errdetail("A site name has up to 63 lower-case letters, digits, \"_\", \".\" and \"-\".");
	return false;
}

static bool
check_peers(char **value, void **extra, GucSource source)
{
	MemoryContext old;
	MemoryContext context = enter_check_context(&old);
	List	   *peers;
	char	   *problem = NULL;
	char	   *advice = NULL;
	bool		ok = pg_replica_parse_peers(*value, &peers, &problem, &advice);

	return finish_check(context, old, ok, problem, advice);
}

static bool
check_tags(char **value, void **extra, GucSource source)
{
	MemoryContext old;
	MemoryContext context = enter_check_context(&old);
	PgReplicaTags tags;
	char	   *problem = NULL;
	char	   *advice = NULL;
	bool		ok = parse_tags(*value, &tags, &problem, &advice);

	return finish_check(context, old, ok, problem, advice);
}

static bool
check_rebuild_max_rate(int *value, void **extra, GucSource source)
{
	if (*value == 0 || *value >= REBUILD_RATE_MIN)
		return true;
	GUC_check_errdetail("%d kB/s is below the minimum rate of pg_basebackup.", *value);
	GUC_check_errhint("Set 0 for no limit, or 32kB to 1GB.");
	return false;
}

/* Processes acknowledge a configuration reload through this hook (docs/internals/supervisor-protocol.md). */
static void
assign_reload_generation(int value, void *extra)
{
	if (MyBackendType == B_STARTUP)
		pg_replica_acknowledge_generation(value);
	else
		pg_replica_sync_list_acknowledge(value);
}

/* ---- definitions ---- */

#define FILE_NAME_FLAGS GUC_SUPERUSER_ONLY
#define HIDDEN_FLAGS (GUC_NO_SHOW_ALL | GUC_NO_RESET_ALL | GUC_NOT_IN_SAMPLE)

static void
define_string(const char *name, const char *description, const char *details, char **variable, const char *initial,
			  GucContext context, int flags, GucStringCheckHook check)
{
	DefineCustomStringVariable(name, description, details, variable, initial, context, flags, check, NULL, NULL);
}

/* Refuses to exempt a whole server, which would report quorum mode and yet might protect no commit. */
static bool
check_honor_synchronous_commit(bool *value, void **extra, GucSource source)
{
	if (!*value || (source != PGC_S_FILE && source != PGC_S_ARGV))
		return true;
	GUC_check_errdetail("It cannot be turned on for the whole server.");
	GUC_check_errhint("Use ALTER ROLE or ALTER DATABASE.");
	return false;
}

static void
define_identity(void)
{
	DefineCustomBoolVariable("pg_replica.enabled",
							 "Whether pg_replica manages this server.",
							 "When off, the server runs as plain PostgreSQL, without workers, the write fence or forced "
							 "settings. The environment variable PG_REPLICA_DISABLE=1 has the same effect.",
							 &pg_replica_enabled, true, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	define_string("pg_replica.node_id",
				  "Stable name of this node in the cluster.",
				  "1 to 63 of the characters a-z, 0-9, \"_\", \".\" and \"-\"; must differ on every node.",
				  &pg_replica_node_id, "", PGC_POSTMASTER, 0, check_node_id);
	define_string("pg_replica.peers",
				  "Addresses of the cluster's nodes, as a comma-separated list of name=host:port.",
				  "The port is the node's pg_replica.raft_port. Enclose IPv6 addresses in brackets. The list may include "
				  "this node. It is used only to find the cluster; membership is stored in the replicated log.",
				  &pg_replica_peers, "", PGC_SIGHUP, 0, check_peers);
	DefineCustomBoolVariable("pg_replica.bootstrap",
							 "Whether this node may create the cluster.",
							 "Set it on one node only. The node creates a one-member cluster, unless it already has cluster "
							 "state or a peer reports an existing cluster.",
							 &pg_replica_bootstrap, false, PGC_SIGHUP, 0, NULL, NULL, NULL);
	define_string("pg_replica.advertise_dsn",
				  "Connection string that the other nodes use to reach this server.",
				  "For example \"host=10.0.0.1 port=5432 user=replicator\". If empty, it is built from this node's host in "
				  "pg_replica.peers and the server's port. Keep the password in a password file, not here.",
				  &pg_replica_advertise_dsn, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY, NULL);
	define_string("pg_replica.replication_user",
				  "Role that the other nodes use for streaming, cloning and rewinding.",
				  "The role needs REPLICATION and a few grants, but not SUPERUSER; see docs/setup/security.md. If "
				  "this setting is empty, the other nodes log in as the user in pg_replica.advertise_dsn. If it names "
				  "a role, the user in pg_replica.advertise_dsn is used only for logins on the node itself. Use the "
				  "same value on all nodes.",
				  &pg_replica_replication_user, "", PGC_SIGHUP, 0, NULL);
	define_string("pg_replica.state_dir",
				  "Directory of the node's replicated log and identity.",
				  "If empty, the pg_replica subdirectory of the data directory is used. Relative paths start at the data "
				  "directory.",
				  &pg_replica_state_dir, "", PGC_POSTMASTER, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.tags",
				  "Tags that control how this node is used.",
				  "A list of nofailover (never promoted), failover_priority=N (higher wins an exact tie; default 100; "
				  "0 means never promoted), nosync (never waited for), noloadbalance, novote (a read replica without a vote), "
				  "replicatefrom=NODE (streams from that standby) and custom tags written as tag_NAME=VALUE.",
				  &pg_replica_tags, "", PGC_SIGHUP, 0, check_tags);
	define_string("pg_replica.site",
				  "Sets the name of the data center or zone that this node runs in.",
				  "Nodes with the same site are assumed to fail together.",
				  &pg_replica_site, "", PGC_SIGHUP, 0, check_site);
}

static void
define_network(void)
{
	DefineCustomIntVariable("pg_replica.raft_port",
							"TCP port for connections between agents.",
							NULL,
							&pg_replica_raft_port, 7400, 1, 65535, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	define_string("pg_replica.listen_addresses",
				  "Addresses on which the agent listens for peers and for HTTP.",
				  "Host names or addresses separated by commas; \"*\" means all.",
				  &pg_replica_listen_addresses, "*", PGC_POSTMASTER, 0, NULL);
	DefineCustomIntVariable("pg_replica.http_port",
							"TCP port for health checks, metrics and the status page.",
							"0 turns HTTP off.",
							&pg_replica_http_port, 8008, 0, 65535, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	define_string("pg_replica.secret_file",
				  "File with the secret that the nodes of the cluster share.",
				  "It must not be readable by others. The secret itself is never sent and never shown.",
				  &pg_replica_secret_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.tls_cert_file",
				  "File with this node's TLS certificate for the connections between agents.",
				  NULL, &pg_replica_tls_cert_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.tls_key_file",
				  "File with the private key of pg_replica.tls_cert_file.",
				  NULL, &pg_replica_tls_key_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.tls_ca_file",
				  "File with the certificate authorities that sign the nodes' certificates.",
				  NULL, &pg_replica_tls_ca_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.http_token_file",
				  "File with the token required for HTTP requests that change the cluster.",
				  "If empty, the HTTP API is read-only. The file must not be readable by others. The token is never shown.",
				  &pg_replica_http_token_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.http_config_token_file",
				  "File with the token that allows changing the cluster configuration over HTTP.",
				  "The token is equivalent to superuser access on every node. Empty: such requests are refused.",
				  &pg_replica_http_config_token_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.http_tls_cert_file",
				  "File with the TLS certificate of the HTTP endpoint.",
				  "Empty: HTTP without TLS.",
				  &pg_replica_http_tls_cert_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.http_tls_key_file",
				  "File with the private key of pg_replica.http_tls_cert_file.",
				  NULL, &pg_replica_http_tls_key_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	define_string("pg_replica.http_tls_ca_file",
				  "File with the certificate authorities that sign the certificates of HTTP clients.",
				  "A client with such a certificate needs no token. If empty, client certificates are not requested.",
				  &pg_replica_http_tls_ca_file, "", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	DefineCustomBoolVariable("pg_replica.http_protect_reads",
							 "Whether read-only HTTP requests also require the token or a certificate.",
							 "Unauthenticated health checks still return their status, but no details.",
							 &pg_replica_http_protect_reads, false, PGC_SIGHUP, 0, NULL, NULL, NULL);
}

static void
define_failover(void)
{
	DefineCustomEnumVariable("pg_replica.synchronous",
							 "Whether a commit waits for a quorum of standbys.",
							 "quorum: no acknowledged commit is lost. async: the lowest latency; a failover may lose the last "
							 "commits (see pg_replica.maximum_lag_time_on_failover). The cluster has one mode, which "
							 "pg_replica.status() shows; change it with pg_replica config set.",
							 &pg_replica_synchronous, SYNCHRONOUS_QUORUM, synchronous_options,
							 PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.failover_timeout_ms",
							"How long the primary may acknowledge commits without hearing from a majority.",
							"The duration of the primary's lease. After this time without a renewal, writes wait (see "
							"pg_replica.lease_wait), and a failover begins after a further pg_replica.failover_delay. Heartbeat "
							"and renewal intervals are derived from it.",
							&pg_replica_failover_timeout_ms, 3000, 500, 600000, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.failover_delay",
							"How long a primary may stay silent after its lease has timed out before it is replaced.",
							"Does not apply if the primary has released its lease or is known to be down. 0 replaces it as soon "
							"as the lease has timed out. A number without a unit is in milliseconds.",
							&pg_replica_failover_delay_ms, 4000, 0, 3600000, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomBoolVariable("pg_replica.honor_synchronous_commit",
							 "Lets values of synchronous_commit below \"on\" keep their meaning in quorum mode.",
							 "A failover can lose the commits that are made with such a value. Set it for a role or a database.",
							 &pg_replica_honor_synchronous_commit, false, PGC_SUSET, GUC_DISALLOW_IN_FILE,
							 check_honor_synchronous_commit, NULL, NULL);
	DefineCustomIntVariable("pg_replica.lease_wait",
							"How long writes and new connections wait for the renewal of a lease that has timed out.",
							"In quorum mode, reads wait too. After this time, or as soon as the node learns that it is being "
							"replaced, writes are refused and sessions end. Keep it above pg_replica.failover_delay. 0 disables "
							"the wait. A number without a unit is in milliseconds.",
							&pg_replica_lease_wait_ms, 10000, 0, 3600000, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.unresponsive_timeout",
							"How long a running primary may be unresponsive before a healthy standby replaces it.",
							"Applies to stalled storage and hung processes. Dead hosts and network partitions are governed "
							"by pg_replica.failover_timeout_ms and pg_replica.failover_delay. A number without a unit is in "
							"milliseconds.",
							&pg_replica_unresponsive_timeout_ms, 15000, 500, 3600000, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.crash_recovery_timeout",
							"How long a failover waits for a crashed primary that has commits which no standby has.",
							"Applies in asynchronous mode while the primary's host is up. After this time without progress "
							"of the WAL handover, a standby is promoted "
							"and those commits are lost. 0 disables the wait. A number without a unit is in milliseconds.",
							&pg_replica_crash_recovery_timeout_ms, 30000, 0, 86400000, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.maximum_lag_on_failover",
							"Maximum amount of WAL that a standby may lack and still be promoted automatically.",
							"The amount is measured up to the last known commit of the primary. This limit applies "
							"only in asynchronous mode, and normally only if you set it. Some upgraded clusters use "
							"the default value as long as neither lag limit is set; see docs/operating/upgrades.md. "
							"-1 disables the limit. A number without a unit is in kilobytes.",
							&pg_replica_maximum_lag_kb, 1024, -1, MAX_KILOBYTES, PGC_SIGHUP, GUC_UNIT_KB, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.maximum_lag_time_on_failover",
							"Maximum time by which a standby may be behind and still be promoted automatically.",
							"For example, with 10 s, a standby is not promoted if it lacks a commit that was made "
							"11 s before the primary failed. This limit applies only in asynchronous mode. The default "
							"value is not used if you set only pg_replica.maximum_lag_on_failover. Some upgraded "
							"clusters do not use the default value either; see docs/operating/upgrades.md. -1 "
							"disables the limit. A number without a unit is in milliseconds.",
							&pg_replica_maximum_lag_time_ms, 10000, -1, 86400000, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.rebuild_max_rate",
							"Maximum amount of data transferred per second when this node is re-cloned.",
							"Read by pg_replica prepare. 0: no limit. A number without a unit is in kilobytes.",
							&pg_replica_rebuild_max_rate_kb, 0, 0, REBUILD_RATE_MAX, PGC_SIGHUP, GUC_UNIT_KB,
							check_rebuild_max_rate, NULL, NULL);
	define_string("pg_replica.clone_command",
				  "Shell command that restores a backup when this node is re-cloned.",
				  "If it is empty or fails, the source named by pg_replica.clone_from is cloned.",
				  &pg_replica_clone_command, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY, NULL);
	DefineCustomEnumVariable("pg_replica.clone_from",
							 "The kind of source from which this node is re-cloned.",
							 "If a standby or the backup repository cannot be cloned, the primary is.",
							 &pg_replica_clone_from, 0, clone_from_options, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.wal_space_reserve",
							"Minimum free space on the pg_wal volume.",
							"If the primary has less free space than this, or would run out within 10 seconds, it "
							"switches over to a standby that has more free space. A standby keeps twice this amount "
							"free, by giving up WAL that it retains for others. 0 disables the check. A number "
							"without a unit is in megabytes.",
							&pg_replica_wal_space_reserve_mb, 64, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MB, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.connection_wait",
							"How long new connections wait for a server that is about to become a writable primary.",
							"After this time they get a read-only session. 0 disables the wait. A number without a unit is "
							"in milliseconds.",
							&pg_replica_connection_wait_ms, 1000, 0, 60000, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	for (PgReplicaShellHook *hook = pg_replica_shell_hooks; hook->field != NULL; hook++)
		define_string(hook->setting, hook->description, hook->details, &hook->command, "", PGC_SIGHUP, GUC_SUPERUSER_ONLY, NULL);
	DefineCustomIntVariable("pg_replica.drain_timeout",
							"How long a switchover waits for running transactions.",
							"After this time the switchover is canceled unless forced. 0 disables draining. -1 means 5 s "
							"while a pooler is connected, and 0 otherwise.",
							&pg_replica_drain_timeout_ms, -1, -1, 3600000, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
	DefineCustomEnumVariable("pg_replica.restart_after_update",
							 "Whether this server restarts by itself after PostgreSQL's programs were replaced.",
							 "The nodes take turns. auto: only where Debian's package would have restarted the server.",
							 &pg_replica_restart_after_update, 0, restart_after_update_options,
							 PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.pre_promote_timeout",
							"How long pg_replica.pre_promote may run.",
							"After this time the command is killed and the node is not promoted. A number without a unit "
							"is in milliseconds.",
							&pg_replica_pre_promote_timeout_ms, 30000, 100, 3600000, PGC_SIGHUP, GUC_UNIT_MS,
							NULL, NULL, NULL);
}

static void
define_agent(void)
{
	define_string("pg_replica.node_path",
				  "The Node.js program that runs the agent, or the self-contained program pg_replica.",
				  "The default prefers the runtime installed with pg_replica, if there is one. A name without a slash is "
				  "searched in PATH, then in /usr/bin and /usr/local/bin. A change takes effect at the next start of the "
				  "agent.",
				  &pg_replica_node_path, "node", PGC_SIGHUP, FILE_NAME_FLAGS, NULL);
	DefineCustomEnumVariable("pg_replica.log_level",
							 "Minimum severity of the messages that the agent writes to the server log.",
							 NULL, &pg_replica_log_level, 1, log_level_options, PGC_SIGHUP, 0, NULL, NULL, NULL);

	/* Internal: the agent sets these itself. */
	DefineCustomStringVariable("pg_replica.marker_key",
							   "Internal: lets the agent's own session bypass the write fence.",
							   NULL, &pg_replica_marker_key, NULL, PGC_SUSET,
							   HIDDEN_FLAGS | GUC_SUPERUSER_ONLY | GUC_DISALLOW_IN_FILE, NULL, NULL, NULL);
	DefineCustomIntVariable("pg_replica.reload_generation",
							"Internal: number of a reload that the startup process, the checkpointer and walsenders acknowledge.",
							NULL, &pg_replica_reload_generation, 0, 0, INT_MAX, PGC_SIGHUP,
							HIDDEN_FLAGS, NULL, assign_reload_generation, NULL);
	DefineCustomIntVariable("pg_replica.required_standbys",
							"Internal: how many standbys must have confirmed a commit before it is acknowledged.",
							"Set together with synchronous_standby_names. 0 requires none. -1 keeps the previous "
							"requirement.",
							&pg_replica_required_standbys, -1, -1, MAX_REQUIRED_STANDBYS, PGC_SIGHUP,
							HIDDEN_FLAGS, NULL, pg_replica_assign_required_standbys, NULL);
}

/* Until these settings are defined, PostgreSQL keeps their configured values as unchecked text. A hook takes any text. */
static const char *const all_settings[] = {
	"pg_replica.enabled", "pg_replica.node_id", "pg_replica.peers", "pg_replica.bootstrap", "pg_replica.advertise_dsn",
	"pg_replica.replication_user",
	"pg_replica.state_dir", "pg_replica.tags", "pg_replica.site", "pg_replica.raft_port", "pg_replica.listen_addresses",
	"pg_replica.http_port", "pg_replica.secret_file", "pg_replica.tls_cert_file", "pg_replica.tls_key_file",
	"pg_replica.tls_ca_file", "pg_replica.http_token_file", "pg_replica.http_config_token_file", "pg_replica.http_tls_cert_file",
	"pg_replica.http_tls_key_file", "pg_replica.http_tls_ca_file", "pg_replica.http_protect_reads", "pg_replica.synchronous", "pg_replica.failover_timeout_ms",
	"pg_replica.failover_delay", "pg_replica.lease_wait", "pg_replica.clone_command", "pg_replica.clone_from",
	"pg_replica.maximum_lag_on_failover", "pg_replica.maximum_lag_time_on_failover",
	"pg_replica.rebuild_max_rate", "pg_replica.wal_space_reserve",
	"pg_replica.connection_wait", "pg_replica.drain_timeout", "pg_replica.restart_after_update",
	"pg_replica.pre_promote_timeout", "pg_replica.unresponsive_timeout", "pg_replica.crash_recovery_timeout",
	"pg_replica.node_path", "pg_replica.log_level", "pg_replica.reload_generation",
	"pg_replica.required_standbys"
};

void
pg_replica_define_settings(bool strict)
{
	char	   *configured[lengthof(all_settings)] = {NULL};

	for (int i = 0; strict && i < lengthof(all_settings); i++)
	{
		const char *text = GetConfigOption(all_settings[i], true, false);

		if (text != NULL)
			configured[i] = pstrdup(text);
	}

	define_identity();
	define_network();
	define_failover();
	define_agent();
	pg_replica_define_pooler_lookup();
	pg_replica_define_pooled_session();
#if PG_VERSION_NUM >= 150000
	MarkGUCPrefixReserved("pg_replica");
#else
	EmitWarningsOnPlaceholders("pg_replica");
#endif

	/* Validate the configured values without applying them. A failure is FATAL, with the check's DETAIL and HINT. */
	for (int i = 0; i < lengthof(all_settings); i++)
	{
		if (configured[i] == NULL)
			continue;
		(void) set_config_option(all_settings[i], configured[i], PGC_POSTMASTER, PGC_S_FILE, GUC_ACTION_SET, false,
								 FATAL, false);
		pfree(configured[i]);
	}
}

const char *
pg_replica_log_level_name(void)
{
	return log_level_options[pg_replica_log_level].name;
}

const char *
pg_replica_synchronous_name(void)
{
	return synchronous_options[pg_replica_synchronous].name;
}

const char *
pg_replica_restart_after_update_name(void)
{
	return restart_after_update_options[pg_replica_restart_after_update].name;
}

/* A setting counts as set even if its value is the default. */
bool
pg_replica_is_set(const char *name)
{
	return pg_replica_find_setting(name)->source != PGC_S_DEFAULT;
}

bool
pg_replica_configured_as_started(void)
{
	struct config_generic *node_id = pg_replica_find_setting("pg_replica.node_id");

	/* The command line takes precedence over the files. */
	return node_id == NULL || node_id->source > PGC_S_FILE || !(node_id->status & GUC_PENDING_RESTART);
}
