/*
 * agent_message.c
 *		Encodes and parses the JSON lines between the supervisor and the agent (docs/internals/supervisor-protocol.md).
 *
 * The supervisor runs outside any transaction and must survive whatever the agent sends. Everything that can throw
 * therefore runs under PG_TRY, and an invalid line is only reported.
 */
#include "postgres.h"

#include <unistd.h>

#include "access/xlog.h"
#include "catalog/pg_control.h"
#include "common/controldata_utils.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/jsonb.h"
#include "utils/numeric.h"
#include "utils/pg_lsn.h"

#include "base/json_writer.h"
#include "base/lease.h"
#include "base/settings.h"
#include "config/guc.h"
#include "config/socket_path.h"
#include "supervisor/agent_message.h"
#include "wal/resume_check.h"
#include "wal/successors.h"
#include "workers/status.h"
#include "workers/worker.h"

/* ---- reading ---- */

static JsonbValue *
field(Jsonb *object, const char *name, enum jbvType type)
{
	JsonbValue *value = getKeyJsonValueFromContainer(&object->root, name, strlen(name), NULL);

	return value != NULL && value->type == type ? value : NULL;
}

static char *
text_field(Jsonb *object, const char *name)
{
	JsonbValue *value = field(object, name, jbvString);

	return value ? pnstrdup(value->val.string.val, value->val.string.len) : NULL;
}

/* Reads a non-negative integer field. */
static bool
number_field(Jsonb *object, const char *name, int64 *number)
{
	JsonbValue *value = field(object, name, jbvNumeric);

	if (value == NULL)
		return false;
	*number = DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(value->val.numeric)));
	return *number >= 0;
}

/* Parses an unsigned 64-bit decimal number that must extend to `end`. */
static bool
parse_uint64(const char *text, const char *end, uint64 *number)
{
	if (text == end || (end - text > 1 && text[0] == '0'))
		return false;
	*number = 0;
	for (; text < end; text++)
	{
		uint64		digit = (uint64) (*text - '0');

		if (*text < '0' || *text > '9' || *number > (PG_UINT64_MAX - digit) / 10)
			return false;
		*number = *number * 10 + digit;
	}
	return true;
}

static bool
parse_token_text(const char *text, PgReplicaToken *token)
{
	const char *dot = strchr(text, '.');

	return dot != NULL && parse_uint64(text, dot, &token->term) &&
		parse_uint64(dot + 1, dot + 1 + strlen(dot + 1), &token->index);
}

static bool
token_field(Jsonb *object, PgReplicaToken *token)
{
	char	   *text = text_field(object, "token");

	return text != NULL && parse_token_text(text, token);
}

static bool
uint64_text_field(Jsonb *object, const char *name, uint64 *number)
{
	char	   *text = text_field(object, name);

	return text != NULL && parse_uint64(text, text + strlen(text), number);
}

static bool
lsn_field(Jsonb *object, const char *name, XLogRecPtr *lsn)
{
	char	   *text = text_field(object, name);

	if (text != NULL)
		*lsn = DatumGetLSN(DirectFunctionCall1(pg_lsn_in, CStringGetDatum(text)));
	return text != NULL;
}

/* The agent's "error" level maps to WARNING, because ERROR would abort this worker's loop. */
static bool
parse_level(const char *name, int *level)
{
	if (strcmp(name, "debug") == 0)
		*level = DEBUG1;
	else if (strcmp(name, "info") == 0)
		*level = LOG;
	else if (strcmp(name, "warning") == 0 || strcmp(name, "error") == 0)
		*level = WARNING;
	else
		return false;
	return true;
}

static bool
read_log(Jsonb *object, AgentMessage *message)
{
	char	   *level = text_field(object, "level");

	message->type = AGENT_LOG;
	message->text = text_field(object, "message");
	if (level == NULL || message->text == NULL || !parse_level(level, &message->level))
		return false;
	if (strcmp(level, "error") == 0)
		message->text = psprintf("error: %s", message->text);
	return true;
}

static bool
read_stop(Jsonb *object, AgentMessage *message)
{
	char	   *mode = text_field(object, "mode");

	message->type = AGENT_STOP;
	if (mode == NULL)
		return false;
	message->immediate = strcmp(mode, "immediate") == 0;
	return message->immediate || strcmp(mode, "fast") == 0;
}

/* Reads the optional field "switches". Returns false if it is malformed. */
static bool
read_switches(Jsonb *object, PgReplicaSwitches *switches)
{
	JsonbValue *list = field(object, "switches", jbvBinary);

	if (list == NULL)
		return true;
	switches->is_known = true;
	switches->count = JsonContainerSize(list->val.binary.data);
	if (!JsonContainerIsArray(list->val.binary.data) || switches->count > MAX_SWITCHES)
		return false;
	for (int i = 0; i < switches->count; i++)
	{
		Jsonb	   *entry = JsonbValueToJsonb(getIthJsonbValueFromContainer(list->val.binary.data, i));

		if (!JB_ROOT_IS_OBJECT(entry) || !lsn_field(entry, "lsn", &switches->points[i]) ||
			!lsn_field(entry, "endLsn", &switches->ends[i]))
			return false;
	}
	return true;
}

static bool
read_successors(Jsonb *object, AgentMessage *message)
{
	PgReplicaSuccessors *successors = &message->successors;
	JsonbValue *members = field(object, "members", jbvBinary);
	int64		for_consumers;
	int64		for_publishers;

	message->type = AGENT_SUCCESSORS;
	if (members == NULL || !JsonContainerIsArray(members->val.binary.data))
		return false;
	successors->count = JsonContainerSize(members->val.binary.data);
	if (successors->count > MAX_SUCCESSORS ||
		!number_field(object, "forConsumers", &for_consumers) || for_consumers > successors->count ||
		!number_field(object, "forPublishers", &for_publishers) || for_publishers > successors->count)
		return false;
	successors->for_consumers = (int) for_consumers;
	successors->for_publishers = (int) for_publishers;
	for (int i = 0; i < successors->count; i++)
	{
		JsonbValue *member = getIthJsonbValueFromContainer(members->val.binary.data, i);

		if (member->type != jbvNumeric)
			return false;
		successors->members[i] = DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(member->val.numeric)));
	}
	return true;
}

static bool
read_message(Jsonb *object, AgentMessage *message)
{
	char	   *type;

	if (!JB_ROOT_IS_OBJECT(object) || (type = text_field(object, "type")) == NULL)
		return false;
	if (strcmp(type, "log") == 0)
		return read_log(object, message);
	if (strcmp(type, "stop") == 0)
		return read_stop(object, message);
	if (strcmp(type, "hold") == 0)
		message->type = AGENT_HOLD;
	else if (strcmp(type, "admit") == 0)
		message->type = AGENT_ADMIT;
	else if (strcmp(type, "repair") == 0)
		message->type = AGENT_REPAIR;
	else if (!number_field(object, "id", &message->id))
		return false;
	else if (strcmp(type, "stamp") == 0)
		message->type = AGENT_STAMP;
	else if (strcmp(type, "expire") == 0)
		message->type = AGENT_EXPIRE;
	else if (strcmp(type, "replay") == 0)
		message->type = AGENT_REPLAY;
	else if (strcmp(type, "status") == 0)
		message->type = AGENT_STATUS;
	else if (strcmp(type, "successors") == 0)
		return read_successors(object, message) && read_switches(object, &message->switches);
	else if (!token_field(object, &message->token))
		return false;
	else if (strcmp(type, "token") == 0)
		message->type = AGENT_TOKEN;
	else if (strcmp(type, "open") == 0)
		message->type = AGENT_OPEN;
	else
	{
		char	   *mode = text_field(object, "mode");

		message->type = AGENT_RENEW;
		message->mode = mode == NULL ? MODE_UNKNOWN :
			strcmp(mode, "async") == 0 ? SYNCHRONOUS_ASYNC : SYNCHRONOUS_QUORUM;
		return strcmp(type, "renew") == 0 && uint64_text_field(object, "stampNs", &message->stamp_ns) &&
			number_field(object, "durationMs", &message->duration_ms);
	}
	return true;
}

bool
agent_message_parse(const char *line, AgentMessage *message)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool understood = false;

	memset(message, 0, sizeof(*message));
	PG_TRY();
	{
		Jsonb	   *object = DatumGetJsonbP(DirectFunctionCall1(jsonb_in, CStringGetDatum(line)));

		understood = read_message(object, message);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		understood = false;
	}
	PG_END_TRY();
	return understood;
}

/* ---- writing ---- */

static void
append_token(StringInfo json, PgReplicaToken token)
{
	json_begin_field(json, "token");
	appendStringInfo(json, "\"" UINT64_FORMAT "." UINT64_FORMAT "\"", token.term, token.index);
}

static void
append_peers(StringInfo json)
{
	List	   *peers;
	ListCell   *cell;
	char	   *problem;
	char	   *advice;
	const char *separator = "";

	json_begin_field(json, "peers");
	appendStringInfoChar(json, '[');
	/* It passed the check hook, so it parses. */
	if (pg_replica_parse_peers(pg_replica_peers, &peers, &problem, &advice))
	{
		foreach(cell, peers)
		{
			PgReplicaPeer *peer = lfirst(cell);

			appendStringInfo(json, "%s{", separator);
			json_append_text(json, "name", peer->name);
			json_append_text(json, "host", peer->host);
			json_append_number(json, "port", peer->port);
			appendStringInfoChar(json, '}');
			separator = ",";
		}
	}
	appendStringInfoChar(json, ']');
}

/* `lastStop` and `wasShutDown` in src/control/config/agent-config.ts. The supervisor inherits them. */
static const char *last_stop = NULL;
static bool was_shut_down = false;

void
agent_message_note_last_stop(void)
{
	bool		crc_ok;
	ControlFileData *control = get_controlfile(DataDir, &crc_ok);

	was_shut_down = control->state == DB_SHUTDOWNED || control->state == DB_SHUTDOWNED_IN_RECOVERY;
	if (control->state == DB_SHUTDOWNED)
		last_stop = "shutdown";
	else if (control->minRecoveryPoint == InvalidXLogRecPtr && access(BACKUP_LABEL_FILE, F_OK) != 0)
		last_stop = "crash";
	else
		last_stop = "recovery";
}

static void
append_server(StringInfo json)
{
	char		bindir[MAXPGPATH];
	char		identifier[32];
	char	   *problem;

	strlcpy(bindir, my_exec_path, sizeof(bindir));
	get_parent_directory(bindir);
	snprintf(identifier, sizeof(identifier), UINT64_FORMAT, GetSystemIdentifier());

	json_begin_field(json, "server");
	appendStringInfoChar(json, '{');
	json_append_text(json, "pgdata", DataDir);
	json_append_text(json, "bindir", bindir);
	json_append_number(json, "port", PostPortNumber);
	json_append_text(json, "socketDirectory", pg_replica_socket_directory(&problem));
	/* Ask the server for its version. PG_VERSION_NUM would be the minor release that this library was built with. */
	json_append_number(json, "versionNum", atoi(GetConfigOption("server_version_num", false, false)));
	json_append_text(json, "systemIdentifier", identifier);
	json_append_number(json, "postmasterPid", PostmasterPid);
	json_append_flag(json, "dataChecksums", DataChecksumsEnabled());
	json_append_text(json, "configFile", ConfigFileName);
	json_append_text(json, "lastStop", last_stop);
	json_append_flag(json, "wasShutDown", was_shut_down);
	json_append_flag(json, "guardsPools", true);
	json_open(json, "workers", '{');
	json_append_text(json, "control", pg_replica_worker_socket(WORKER_CONTROL));
	json_append_text(json, "sql", pg_replica_worker_socket(WORKER_SQL));
	appendStringInfoChar(json, '}');
	appendStringInfoChar(json, '}');
}

/* The fields of AgentConfig in src/control/config/agent-config.ts. */
char *
agent_message_config(const char *marker_key)
{
	StringInfoData json;

	initStringInfo(&json);
	appendStringInfoString(&json, "{\"type\":\"config\",\"config\":{");
	json_append_text(&json, "nodeId", pg_replica_node_id);
	append_peers(&json);
	json_append_number(&json, "raftPort", pg_replica_raft_port);
	json_append_text(&json, "listenAddresses", pg_replica_listen_addresses);
	json_append_number(&json, "httpPort", pg_replica_http_port);
	json_append_flag(&json, "bootstrap", pg_replica_bootstrap);
	json_append_text(&json, "synchronous", pg_replica_synchronous_name());
	json_append_flag(&json, "isModeSet", pg_replica_is_set("pg_replica.synchronous"));
	json_append_number(&json, "failoverTimeoutMs", pg_replica_failover_timeout_ms);
	json_append_text(&json, "advertiseDsn", pg_replica_advertise_dsn);
	json_append_text(&json, "replicationUser", pg_replica_replication_user);
	json_append_text(&json, "stateDir", pg_replica_state_directory());
	pg_replica_append_tags(&json);
	json_append_text(&json, "secretFile", pg_replica_secret_file);
	json_append_text(&json, "tlsCertFile", pg_replica_tls_cert_file);
	json_append_text(&json, "tlsKeyFile", pg_replica_tls_key_file);
	json_append_text(&json, "tlsCaFile", pg_replica_tls_ca_file);
	json_append_text(&json, "httpTokenFile", pg_replica_http_token_file);
	json_append_text(&json, "httpConfigTokenFile", pg_replica_http_config_token_file);
	json_append_text(&json, "httpTlsCertFile", pg_replica_http_tls_cert_file);
	json_append_text(&json, "httpTlsKeyFile", pg_replica_http_tls_key_file);
	json_append_text(&json, "httpTlsCaFile", pg_replica_http_tls_ca_file);
	json_append_flag(&json, "httpProtectReads", pg_replica_http_protect_reads);
	json_append_text(&json, "logLevel", pg_replica_log_level_name());
	json_append_number(&json, "maximumLagOnFailover",
					   pg_replica_maximum_lag_kb < 0 ? -1 : (int64) pg_replica_maximum_lag_kb * 1024);
	json_append_flag(&json, "hasDefaultLagSize", !pg_replica_is_set("pg_replica.maximum_lag_on_failover"));
	if (pg_replica_is_set("pg_replica.maximum_lag_time_on_failover"))
		json_append_number(&json, "maximumLagTimeMs", pg_replica_maximum_lag_time_ms);
	json_append_number(&json, "walSpaceReserve", (int64) pg_replica_wal_space_reserve_mb * 1024 * 1024);
	json_append_number(&json, "connectionWaitMs", pg_replica_connection_wait_ms);
	/* The agent of 0.9.0 needs this after a downgrade. */
	json_append_flag(&json, "takesSuccessors", true);
	for (const PgReplicaShellHook *hook = pg_replica_shell_hooks; hook->field != NULL; hook++)
		json_append_text(&json, hook->field, hook->command);
	json_append_number(&json, "drainTimeoutMs", pg_replica_drain_timeout_ms);
	json_append_text(&json, "restartAfterUpdate", pg_replica_restart_after_update_name());
	json_append_number(&json, "prePromoteTimeoutMs", pg_replica_pre_promote_timeout_ms);
	json_append_number(&json, "unresponsiveTimeoutMs", pg_replica_unresponsive_timeout_ms);
	json_append_number(&json, "failoverDelayMs", pg_replica_failover_delay_ms);
	json_append_number(&json, "leaseWaitMs", pg_replica_lease_wait_ms);
	json_append_number(&json, "crashRecoveryTimeoutMs", pg_replica_crash_recovery_timeout_ms);
	append_server(&json);
	json_append_text(&json, "markerKey", marker_key);
	appendStringInfoString(&json, "}}");
	return json.data;
}

char *
agent_message_stamp(int64 id, uint64 stamp_ns)
{
	return psprintf("{\"type\":\"stamp\",\"id\":" INT64_FORMAT ",\"boottimeNs\":\"" UINT64_FORMAT "\"}", id, stamp_ns);
}

char *
agent_message_lease(int64 id, PgReplicaLease lease)
{
	StringInfoData json;

	initStringInfo(&json);
	appendStringInfoString(&json, "{\"type\":\"lease\"");
	json_append_number(&json, "id", id);
	append_token(&json, lease.token);
	json_begin_field(&json, "deadlineNs");
	appendStringInfo(&json, "\"" UINT64_FORMAT "\"", lease.deadline.boottime_ns);
	json_append_flag(&json, "open", lease.open);
	json_append_number(&json, "remainingMs", (int64) pg_replica_lease_remaining_ms(&lease));
	appendStringInfoChar(&json, '}');
	return json.data;
}

char *
agent_message_replay(int64 id, uint64 lsn, uint32 timeline, bool at_end)
{
	return psprintf("{\"type\":\"replay\",\"id\":" INT64_FORMAT ",\"lsn\":\"%X/%X\",\"timeline\":%u,\"atEnd\":%s}",
					id, (uint32) (lsn >> 32), (uint32) lsn, timeline, at_end ? "true" : "false");
}

char *
agent_message_status(int64 id)
{
	StringInfo	json = makeStringInfo();

	appendStringInfo(json, "{\"type\":\"status\",\"id\":" INT64_FORMAT ",\"status\":", id);
	pg_replica_append_status(json);
	appendStringInfoChar(json, '}');
	return json->data;
}

char *
agent_message_streams(int64 id)
{
	StringInfo	json = makeStringInfo();

	appendStringInfo(json, "{\"type\":\"streams\",\"id\":" INT64_FORMAT, id);
	json_append_flag(json, "isUsed", pg_replica_has_logical_streams());
	pg_replica_append_refusals(json);
	appendStringInfoChar(json, '}');
	return json->data;
}

char *
agent_message_shutdown(void)
{
	return pstrdup("{\"type\":\"shutdown\",\"mode\":\"stop\"}");
}

char *
agent_message_released(PgReplicaToken token, int backends, bool gone)
{
	StringInfoData json;

	initStringInfo(&json);
	appendStringInfoString(&json, "{\"type\":\"released\"");
	append_token(&json, token);
	json_append_number(&json, "backends", backends);
	json_append_flag(&json, "gone", gone);
	appendStringInfoChar(&json, '}');
	return json.data;
}
