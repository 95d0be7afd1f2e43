/*
 * index_pages.c
 *		Prepares the copy of an index's page for comparison.
 *
 * PostgreSQL's masks for wal_consistency_checking hide what may differ right after a record was replayed. The functions here
 * also hide what a primary changes without a record, and what those masks overlook. Each returns false if the page is free:
 * a primary reinitializes a free page before it knows whether it will use it, and logs it only then.
 */
#include "postgres.h"

#include "access/brin_page.h"
#include "access/brin_xlog.h"
#include "access/bufmask.h"
#include "access/ginblock.h"
#include "access/ginxlog.h"
#include "access/gist.h"
#include "access/gistxlog.h"
#include "access/hash.h"
#include "access/hash_xlog.h"
#include "access/nbtree.h"
#include "access/nbtxlog.h"
#include "access/spgist_private.h"
#include "access/spgxlog.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

#include "compare/index_pages.h"

static bool
mask_btree(Page page, BlockNumber block)
{
	BTPageOpaque opaque = (BTPageOpaque) PageGetSpecialPointer(page);

	btree_mask(page, block);
	/* Since PostgreSQL 14, replay resets this field, which a primary keeps from before pg_upgrade. */
	if (P_ISMETA(opaque))
		BTPageGetMeta(page)->btm_last_cleanup_num_heap_tuples = 0;
	return !P_ISDELETED(opaque);
}

static bool
mask_hash(Page page, BlockNumber block)
{
	bool		is_used = (((HashPageOpaque) PageGetSpecialPointer(page))->hasho_flag & LH_PAGE_TYPE) != LH_UNUSED_PAGE;

	hash_mask(page, block);
	return is_used;
}

static bool
mask_gin(Page page, BlockNumber block)
{
	bool		is_used = !GinPageIsDeleted(page);

	gin_mask(page, block);
	return is_used;
}

static bool
mask_gist(Page page, BlockNumber block)
{
	gist_mask(page, block);
	/* Before PostgreSQL 19, only replay sets this flag when killed items are removed. */
	GistPageGetOpaque(page)->flags &= ~F_TUPLES_DELETED;
	return !GistPageIsDeleted(page);
}

static bool
mask_spgist(Page page, BlockNumber block)
{
	spg_mask(page, block);
	/* This cache is not logged. Neither is pd_lower, if the index is older than PostgreSQL 11. */
	if (block == SPGIST_METAPAGE_BLKNO)
	{
		uint32		magic = SpGistPageGetMeta(page)->magicNumber;

		mask_page_content(page);
		SpGistPageGetMeta(page)->magicNumber = magic;
	}
	return SpGistBlockIsFixed(block) || !PageIsEmpty(page);
}

static bool
mask_brin(Page page, BlockNumber block)
{
	brin_mask(page, block);
	/* CREATE DATABASE logs a page of the range map as if it were empty. The standbys then merely lack those summaries. */
	if (BRIN_IS_REVMAP_PAGE(page))
		mask_unused_space(page);
	return !BRIN_IS_REGULAR_PAGE(page) || !PageIsEmpty(page);
}

/* src/features/compare/adapters/queries.ts has the same list. */
static const struct
{
	Oid			handler;
	Size		special_size;
	bool		(*mask) (Page page, BlockNumber block);
}			methods[] = {
	{F_BTHANDLER, sizeof(BTPageOpaqueData), mask_btree},
	{F_HASHHANDLER, sizeof(HashPageOpaqueData), mask_hash},
	{F_GINHANDLER, sizeof(GinPageOpaqueData), mask_gin},
	{F_GISTHANDLER, sizeof(GISTPageOpaqueData), mask_gist},
	{F_SPGHANDLER, sizeof(SpGistPageOpaqueData), mask_spgist},
	{F_BRINHANDLER, sizeof(BrinSpecialSpace), mask_brin},
};

/*
 * Returns false if the page holds nothing that can be compared. That goes for every page of an extension's index, which is
 * read only so that the server verifies its header and checksum.
 */
bool
pg_replica_mask_index_page(PageCopy *copy)
{
	if (PageIsNew(copy->page) || (PageIsEmpty(copy->page) && copy->lsn == InvalidXLogRecPtr))
		return false;
	for (int i = 0; i < lengthof(methods); i++)
	{
		if (methods[i].handler != copy->relation->rd_amhandler)
			continue;
		/* The masks would write beyond the page. */
		if (PageGetSpecialSize(copy->page) != MAXALIGN(methods[i].special_size))
			ereport(ERROR, (errcode(ERRCODE_INDEX_CORRUPTED), errmsg("page %u is not a page of this kind of index", copy->block)));
		return methods[i].mask(copy->page, copy->block);
	}
	return false;
}
