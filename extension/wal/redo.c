/*
 * redo.c
 *		Wraps the functions that replay WAL.
 */
#include "postgres.h"

#include <sys/mman.h>
#include <unistd.h>

#include "access/xlog_internal.h"
#include "storage/fd.h"

#include "wal/redo.h"

bool
pg_replica_record_is(XLogReaderState *record, uint8 type)
{
	return (XLogRecGetInfo(record) & ~XLR_INFO_MASK) == type;
}

#if PG_VERSION_NUM < 150000
/* The linker decides whether constants share their pages with code, so ask the kernel. */
static int
protection_of(uintptr_t address)
{
	FILE	   *maps = AllocateFile("/proc/self/maps", "r");
	unsigned long start,
				end;
	char		mode[5];

	while (maps != NULL && fscanf(maps, "%lx-%lx %4s%*[^\n]", &start, &end, mode) == 3)
	{
		if (address < start || address >= end)
			continue;
		FreeFile(maps);
		return PROT_READ | (mode[1] == 'w' ? PROT_WRITE : 0) | (mode[2] == 'x' ? PROT_EXEC : 0);
	}
	ereport(FATAL, (errmsg("pg_replica: could not find the server's program in \"/proc/self/maps\"")));
}
#endif

/* Replay has no hook, so this changes the table of resource managers. Before PostgreSQL 15, that is a constant. */
RedoFunction
pg_replica_replace_redo(RmgrId id, RedoFunction redo)
{
	volatile RedoFunction *slot = (volatile RedoFunction *) &RmgrTable[id].rm_redo;
	RedoFunction previous = *slot;

#if PG_VERSION_NUM >= 150000
	*slot = redo;
#else
	size_t		size = sysconf(_SC_PAGESIZE);
	void	   *page = (void *) TYPEALIGN_DOWN(size, slot);
	int			protection = protection_of((uintptr_t) slot);

	if (mprotect(page, size, protection | PROT_WRITE) != 0)
		ereport(FATAL, (errmsg("pg_replica: could not make the table of resource managers writable: %m")));
	*slot = redo;
	(void) mprotect(page, size, protection);
#endif
	return previous;
}
