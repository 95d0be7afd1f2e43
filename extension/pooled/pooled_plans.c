/*
 * pooled_plans.c
 *		Keeps one client of a pooled session from running the statements that another has prepared.
 *
 * These are the statements of the protocol's Parse message. From version 1.21 on, PgBouncer gives the named ones names of its own,
 * and shares them safely. No version does so for the unnamed statement, and PostgreSQL has no function that drops it.
 */
#include "postgres.h"

#include "commands/prepare.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"
#include "utils/plancache.h"

#include "pooled/pooled_plans.h"

static bool keeps_named_statements;
static dlist_head *saved_plans;

/* The address of the unnamed statement's text identifies it. It is only compared, since the statement may be gone. */
static const char *unnamed_text = NULL;
static bool is_unnamed_released = false;

/* Finds PostgreSQL's private list of saved plans, whose head follows the newest one. */
void
pg_replica_watch_plans(bool keeps_named)
{
	CachedPlanSource *newest = CreateCachedPlan(NULL, "", CMDTAG_UNKNOWN);

	CompleteCachedPlan(newest, NIL, NULL, NULL, 0, NULL, NULL, 0, false);
	SaveCachedPlan(newest);
	saved_plans = (dlist_head *) newest->node.next;
	DropCachedPlan(newest);
	keeps_named_statements = keeps_named;
}

/* Call this at ParseComplete. */
void
pg_replica_note_parse(void)
{
	CachedPlanSource *plan = dlist_tail_element(CachedPlanSource, node, saved_plans);

	if (plan->query_context != NULL && strcmp(plan->query_context->name, "unnamed prepared statement") == 0)
	{
		unnamed_text = plan->query_string;
		is_unnamed_released = false;
		return;
	}
	if (unnamed_text == plan->query_string)
		unnamed_text = NULL;
#ifndef USE_ASSERT_CHECKING
	/*
	 * Let the result follow a change of the tables. A driver answers "cached plan must not change result type" by preparing the
	 * statement again, but PgBouncer would go on giving it this one.
	 */
	if (keeps_named_statements)
		plan->fixed_result = false;
#endif
}

/* Call this at BindComplete. The statement has not run yet. */
void
pg_replica_check_bind(void)
{
	if (is_unnamed_released && debug_query_string == unnamed_text)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_PSTATEMENT),
				 errmsg("unnamed prepared statement does not exist")));
}

/* Call this before PgBouncer may lend the session to another client. */
void
pg_replica_release_plans(void)
{
	is_unnamed_released = true;
	if (!keeps_named_statements)
		DropAllPreparedStatements();
}
