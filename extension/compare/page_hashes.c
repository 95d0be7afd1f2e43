/*
 * page_hashes.c
 *		Hashes a relation's pages for "pg_replica compare" (src/features/compare/adapters/reader.ts).
 *
 * It works on private copies, so it sets no hint bits and prunes nothing. Either would make a primary log the page, and replay
 * would then overwrite the copies that are about to be compared.
 *
 * Most databases do not have the extension's SQL functions, so the entry is a hidden setting. Its value is a request, and
 * showing it gives the answer as JSON:
 *
 *   SELECT set_config('pg_replica.page_hashes', 'digests OID FROM TO [FROM TO]...', true)
 *
 * "digests" answers with one hash for each range of pages, and "pages" with the details of each page.
 *
 * "batch;OID,FROM,TO[,FROM,TO]...[;OID,...]..." answers with a list of digests for the first of several relations. It has no
 * spaces, so that the library of release 0.9.0 answers with an empty string instead of an error.
 */
#include "postgres.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/tableam.h"
#include "access/visibilitymap.h"
#include "access/xact.h"
#include "catalog/pg_sequence.h"
#include "commands/sequence.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/resowner.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include "base/json_writer.h"
#include "compare/heap_pages.h"
#include "compare/index_pages.h"
#include "compare/page_hashes.h"

#if PG_VERSION_NUM >= 150000
#define IN_COMMIT , DELAY_CHKPT_START
#else
#define IN_COMMIT
#endif

#if PG_VERSION_NUM >= 160000
#define FILE_NUMBER(relation) ((relation)->rd_locator.relNumber)
#else
#define FILE_NUMBER(relation) ((relation)->rd_node.relNode)
#endif

/* A batch begins no further relation after this time. */
#define BATCH_MS 250

static char *request = NULL;

/* All of a session's reads share a few buffers, so that they do not displace the cached pages. */
static BufferAccessStrategy
ring(void)
{
	static BufferAccessStrategy strategy = NULL;

	if (strategy == NULL)
	{
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

#if PG_VERSION_NUM >= 160000
		strategy = GetAccessStrategyWithSize(BAS_BULKREAD, 256);
#else
		strategy = GetAccessStrategy(BAS_BULKREAD);
#endif
		MemoryContextSwitchTo(caller);
	}
	return strategy;
}

/* rd_amhandler would not do: a session that has had to rebuild pg_internal.init lacks it for catalogs such as pg_class. */
static bool
is_heap(Relation relation)
{
	return relation->rd_rel->relkind != RELKIND_SEQUENCE && relation->rd_tableam == GetHeapamTableAmRoutine();
}

/* A primary logs a value ahead of its own, and counts down the steps that remain. All servers agree on the logged value. */
static uint64
hash_sequence(PageCopy *copy)
{
	ItemId		item = PageGetItemId(copy->page, FirstOffsetNumber);
	Size		start = ItemIdGetOffset(item) + MAXALIGN(SizeofHeapTupleHeader);
	HeapTuple	definition;
	FormData_pg_sequence_data state;
	uint64		logged;

	if (PageIsEmpty(copy->page) || start + sizeof(state) > BLCKSZ)
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("the sequence's page has no value")));
	memcpy(&state, (char *) copy->page + start, sizeof(state));
	definition = SearchSysCache1(SEQRELID, ObjectIdGetDatum(RelationGetRelid(copy->relation)));
	if (!HeapTupleIsValid(definition))
		elog(ERROR, "cache lookup failed for sequence %u", RelationGetRelid(copy->relation));
	logged = (uint64) state.last_value + (uint64) state.log_cnt * ((Form_pg_sequence) GETSTRUCT(definition))->seqincrement;
	ReleaseSysCache(definition);
	return hash_bytes_extended((unsigned char *) &logged, sizeof(logged), state.is_called);
}

static void
hash_page(PageCopy *copy)
{
	Relation	relation = copy->relation;
	Buffer		buffer = ReadBufferExtended(relation, MAIN_FORKNUM, copy->block, RBM_NORMAL, ring());
	Buffer		map = InvalidBuffer;

	/* The first call reads the map's page, which must not happen under the lock. */
	if (is_heap(relation))
		(void) visibilitymap_get_status(relation, copy->block, &map);
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	memcpy(copy->page, BufferGetPage(buffer), BLCKSZ);
	if (BufferIsValid(map))
		copy->map_bits = visibilitymap_get_status(relation, copy->block, &map);
	UnlockReleaseBuffer(buffer);
	if (BufferIsValid(map))
		ReleaseBuffer(map);

	copy->lsn = PageGetLSN(copy->page);
	if (relation->rd_rel->relkind == RELKIND_SEQUENCE)
		copy->hash = hash_sequence(copy);
	else if (is_heap(relation) ? pg_replica_mask_heap_page(copy) : pg_replica_mask_index_page(copy))
		copy->hash = hash_bytes_extended((unsigned char *) copy->page, BLCKSZ, copy->block);
}

/* An error becomes the page's fault, so that each page can be judged by whether another server can read it. */
static void
try_hash_page(PageCopy *copy)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	ErrorData  *volatile error = NULL;
	int			category;

	BeginInternalSubTransaction(NULL);
	MemoryContextSwitchTo(context);
	PG_TRY();
	{
		hash_page(copy);
		ReleaseCurrentSubTransaction();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		RollbackAndReleaseCurrentSubTransaction();
	}
	PG_END_TRY();
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
	if (error == NULL)
		return;

	/* These say nothing about the page. */
	category = ERRCODE_TO_CATEGORY(error->sqlerrcode);
	if (category == ERRCODE_TRANSACTION_ROLLBACK || category == ERRCODE_INSUFFICIENT_RESOURCES ||
		category == ERRCODE_OPERATOR_INTERVENTION || error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
		ReThrowError(error);
	copy->is_readable = false;
	copy->fault = error->message;
}

/* The copy's page is valid until the next call. A page beyond the end of the file holds nothing. */
static PageCopy
read_page(Relation relation, BlockNumber block, BlockNumber size, StringInfo rows)
{
	static PGAlignedBlock page;
	PageCopy	copy = {.relation = relation, .block = block, .page = page.data, .is_readable = true, .rows = rows};

	CHECK_FOR_INTERRUPTS();
	if (block < size)
		try_hash_page(&copy);
	return copy;
}

/* The digest is empty if a page has a fault. */
static void
append_digest(StringInfo json, Relation relation, BlockNumber from, BlockNumber to, BlockNumber size)
{
	uint64		digest = 0;

	for (BlockNumber block = from; block < Min(to, size); block++)
	{
		PageCopy	copy = read_page(relation, block, size, NULL);

		if (copy.fault != NULL)
		{
			json_append_text(json, NULL, "");
			return;
		}
		digest += copy.hash;
	}
	json_append_text(json, NULL, psprintf(UINT64_FORMAT, digest));
}

static void
append_pages(StringInfo json, Relation relation, BlockNumber from, BlockNumber to, BlockNumber size)
{
	for (BlockNumber block = from; block < to; block++)
	{
		PageCopy	copy;

		json_open(json, NULL, '{');
		json_open(json, "rows", '[');
		copy = read_page(relation, block, size, json);
		appendStringInfoChar(json, ']');
		json_append_number(json, "block", block);
		json_append_text(json, "lsn", psprintf(UINT64_FORMAT, copy.lsn));
		json_append_text(json, "hash", copy.is_readable ? psprintf(UINT64_FORMAT, copy.hash) : "");
		json_append_text(json, "fault", copy.fault);
		appendStringInfoChar(json, '}');
	}
}

/* A standby can replay a commit before the primary has entered it in the commit log. Waits as a checkpoint does. */
static void
await_commits(void)
{
	int			count;
	VirtualTransactionId *committing = GetVirtualXIDsDelayingChkpt(&count IN_COMMIT);

	while (count > 0 && HaveVirtualXIDsDelayingChkpt(committing, count IN_COMMIT))
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(1000);
	}
}

/*
 * CREATE INDEX CONCURRENTLY holds only a weak lock while it writes past the shared buffers. Reading that index would leave
 * outdated pages in them, which would corrupt it.
 */
static bool
is_comparable(Relation relation)
{
	if (relation->rd_rel->relpersistence != RELPERSISTENCE_PERMANENT)
		return false;
	if (relation->rd_rel->relkind == RELKIND_INDEX)
		return relation->rd_index->indisvalid && relation->rd_index->indisready;
	return relation->rd_rel->relkind == RELKIND_SEQUENCE || is_heap(relation);
}

/* Steps over a separator and the number that follows it. */
static uint32
next_number(char **rest)
{
	char	   *start = *rest + (**rest != '\0');
	unsigned long number = strtoul(start, rest, 10);

	if (*rest == start || number > PG_UINT32_MAX)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid request for page hashes")));
	return number;
}

/* Answers the part of the request that concerns one relation, with null if that does not exist. */
static void
append_relation(StringInfo json, char **rest, bool wants_digests, LOCKMODE lock_to_release)
{
	Relation	relation = try_relation_open(next_number(rest), AccessShareLock);
	BlockNumber size;

	if (relation == NULL || !is_comparable(relation))
	{
		if (relation != NULL)
			relation_close(relation, lock_to_release);
		json_begin_field(json, NULL);
		appendStringInfoString(json, "null");
		*rest += strcspn(*rest, ";");
		return;
	}
	if (!wants_digests)
		await_commits();
	size = RelationGetNumberOfBlocksInFork(relation, MAIN_FORKNUM);
	json_open(json, NULL, '{');
	json_append_number(json, "size", size);
	json_append_text(json, "file", psprintf("%u", FILE_NUMBER(relation)));
	json_open(json, wants_digests ? "digests" : "pages", '[');
	while (**rest != '\0' && **rest != ';')
	{
		BlockNumber from = next_number(rest);
		BlockNumber to = next_number(rest);

		if (wants_digests)
			append_digest(json, relation, from, to, size);
		else
			append_pages(json, relation, from, to, size);
	}
	appendStringInfoString(json, "]}");
	relation_close(relation, lock_to_release);
}

/* Each lock is released before the next is taken, so a batch can neither fill the lock table nor be part of a deadlock. */
static void
append_batch(StringInfo json, char *rest)
{
	TimestampTz start = GetCurrentTimestamp();

	json_open(json, NULL, '[');
	do
		append_relation(json, &rest, true, AccessShareLock);
	while (*rest != '\0' && !TimestampDifferenceExceeds(start, GetCurrentTimestamp(), BATCH_MS));
	appendStringInfoChar(json, ']');
}

/* The lock of a single relation lasts until the end of the transaction. */
static const char *
answer_request(void)
{
	char	   *rest = strpbrk(request, " ;");
	StringInfoData json;

	if (rest == NULL || !IsTransactionState() || !OidIsValid(MyDatabaseId) || !superuser())
		return "";
	initStringInfo(&json);
	if (*rest == ';')
		append_batch(&json, rest);
	else
		append_relation(&json, &rest, strncmp(request, "digests ", strlen("digests ")) == 0, NoLock);
	return json.data;
}

void
pg_replica_install_page_hashes(void)
{
	DefineCustomStringVariable("pg_replica.page_hashes", "Internal: a request of \"pg_replica compare\".", NULL, &request, "",
							   PGC_SUSET, GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE | GUC_DISALLOW_IN_FILE,
							   NULL, NULL, answer_request);
}
