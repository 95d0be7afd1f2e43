/*
 * config_files.c
 *		Reads the configuration files and edits postgresql.auto.conf, without a database connection.
 */
#include "postgres.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/file_perm.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "base/json_writer.h"
#include "config/config_files.h"

#define AUTO_CONF_NEW PG_AUTOCONF_FILENAME ".tmp"
/* As in src/storage/limited-read.ts. */
#define MAX_FILE_SIZE (16 * 1024 * 1024)

/* Returns the contents of a small file, palloc'd and zero-terminated, or NULL with errno set. */
char *
pg_replica_read_file(const char *path, size_t *length)
{
	StringInfoData text;
	char		chunk[4096];
	ssize_t		got;
	int			fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return NULL;
	initStringInfo(&text);
	while ((got = read(fd, chunk, sizeof(chunk))) != 0)
	{
		if (got < 0 && errno == EINTR)
			continue;
		if (got < 0 || text.len + got > MAX_FILE_SIZE)
		{
			int			saved_errno = got < 0 ? errno : EFBIG;

			close(fd);
			errno = saved_errno;
			return NULL;
		}
		appendBinaryStringInfo(&text, chunk, (int) got);
	}
	close(fd);
	*length = text.len;
	return text.data;
}

/* Returns true if `line` assigns a value to the setting `name`. */
static bool
assigns(const char *line, size_t length, const char *name)
{
	size_t		name_length = strlen(name);
	size_t		blanks = 0;

	while (blanks < length && (line[blanks] == ' ' || line[blanks] == '\t'))
		blanks++;
	line += blanks;
	length -= blanks;
	return length > name_length && pg_strncasecmp(line, name, name_length) == 0 && strchr(" \t=", line[name_length]);
}

static char *
with_changes(const char *text, List *changes)
{
	StringInfo	result = makeStringInfo();

	while (*text != '\0')
	{
		size_t		length = strcspn(text, "\n");
		bool		keep = true;

		for (int i = 0; i + 1 < list_length(changes); i += 2)
			keep = keep && !assigns(text, length, list_nth(changes, i));
		if (keep)
		{
			appendBinaryStringInfo(result, text, (int) length);
			appendStringInfoChar(result, '\n');
		}
		text += text[length] == '\n' ? length + 1 : length;
	}
	for (int i = 0; i + 1 < list_length(changes); i += 2)
	{
		const char *value = list_nth(changes, i + 1);

		if (value[0] != '\0')
			appendStringInfo(result, "%s = %s\n", (char *) list_nth(changes, i), value);
	}
	return result->data;
}

/* Gives a private, empty file the group and mode of postgresql.auto.conf. Another group gets none of the old one's rights. */
static int
copy_permissions(int fd)
{
	struct stat old;

	if (stat(PG_AUTOCONF_FILENAME, &old) != 0)
		return errno == ENOENT ? fchmod(fd, pg_file_create_mode) : -1;
	return fchmod(fd, old.st_mode & (fchown(fd, (uid_t) -1, old.st_gid) == 0 ? 0777 : S_IRWXU));
}

/*
 * `changes` alternates names and quoted values; an empty string removes the setting. Other lines are kept as they are, so unlike
 * ALTER SYSTEM this works with a syntax error in the file, and with allow_alter_system off.
 */
void
pg_replica_edit_auto_conf(List *changes)
{
	size_t		length;
	char	   *before = pg_replica_read_file(PG_AUTOCONF_FILENAME, &length);
	char	   *after;
	int			fd;

	if (before == NULL && errno != ENOENT)
		ereport(ERROR,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not read \"%s\": %m", PG_AUTOCONF_FILENAME)));
	after = with_changes(before ? before : "", changes);
	if (before != NULL && strcmp(before, after) == 0)
		return;
	length = strlen(after);
	(void) unlink(AUTO_CONF_NEW);
	fd = OpenTransientFilePerm(AUTO_CONF_NEW, O_WRONLY | O_CREAT | O_EXCL, S_IRUSR | S_IWUSR);
	if (fd < 0 || copy_permissions(fd) != 0)
		ereport(ERROR,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not create \"%s\": %m", AUTO_CONF_NEW)));
	errno = 0;
	if (write(fd, after, length) != (ssize_t) length || pg_fsync(fd) != 0 || CloseTransientFile(fd) != 0)
	{
		/* A short write without an error means that the disk is full. */
		if (errno == 0)
			errno = ENOSPC;
		ereport(ERROR,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not write \"%s\": %m", AUTO_CONF_NEW)));
	}
	/* durable_rename() opens the old file for writing, which fails if root has replaced it with a file of its own. */
	if (rename(AUTO_CONF_NEW, PG_AUTOCONF_FILENAME) != 0)
		ereport(ERROR,
				(errcode_for_file_access(),
				 errmsg("pg_replica: could not rename \"%s\": %m", AUTO_CONF_NEW)));
	(void) fsync_fname_ext(".", true, false, ERROR);
}

/* Would a reload accept this name? It ignores a qualified name that it does not know. */
static bool
is_recognized(const char *name)
{
	MemoryContext context = CurrentMemoryContext;
	volatile bool recognized = true;

	if (strchr(name, GUC_QUALIFIER_SEPARATOR) != NULL)
		return true;
	PG_TRY();
	{
		(void) GetConfigOptionFlags(name, false);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		recognized = false;
	}
	PG_END_TRY();
	return recognized;
}

static void
append_setting(StringInfo json, const char *name, const char *value, const char *file, int line, const char *error)
{
	json_open(json, NULL, '{');
	json_append_text(json, "name", name);
	json_append_text(json, "value", value);
	json_append_text(json, "file", file);
	json_append_number(json, "line", line);
	json_append_text(json, "error", error);
	appendStringInfoChar(json, '}');
}

/* Like pg_file_settings, but reports only the errors that make PostgreSQL discard a whole reload. */
void
pg_replica_append_file_settings(StringInfo json)
{
	ConfigVariable *head = NULL;
	ConfigVariable *tail = NULL;

	(void) ParseConfigFile(ConfigFileName, true, NULL, 0, 0, DEBUG3, &head, &tail);
	(void) ParseConfigFile(PG_AUTOCONF_FILENAME, false, NULL, 0, 0, DEBUG3, &head, &tail);
	appendStringInfoChar(json, '[');
	for (ConfigVariable *item = head; item != NULL; item = item->next)
		append_setting(json, item->name, item->value, item->filename, item->sourceline,
					   item->name == NULL || is_recognized(item->name) ? item->errmsg : "unrecognized configuration parameter");
	appendStringInfoChar(json, ']');
}

/* The postmaster overrides these with absolute paths, which hides their source but leaves their file, if they had one. */
static bool
is_location(const char *name)
{
	return strcmp(name, "data_directory") == 0 || strcmp(name, "hba_file") == 0 || strcmp(name, "ident_file") == 0;
}

/* The settings in force that came from a file, and the locations in any case. */
void
pg_replica_append_loaded_settings(StringInfo json)
{
#if PG_VERSION_NUM >= 160000
	int			count;
	struct config_generic **all = get_guc_variables(&count);
#else
	int			count = GetNumConfigOptions();
	struct config_generic **all = get_guc_variables();
#endif

	appendStringInfoChar(json, '[');
	for (int i = 0; i < count; i++)
		if ((all[i]->source == PGC_S_FILE && all[i]->sourcefile != NULL) || is_location(all[i]->name))
			append_setting(json, all[i]->name, GetConfigOption(all[i]->name, false, false), all[i]->sourcefile,
						   all[i]->sourceline, NULL);
	appendStringInfoChar(json, ']');
}
