/**
 * Returns SQL that runs `statements` with a collation "english" of the C library. The machine may lack such a locale, so the
 * collation gets it only afterwards, and no text may be compared by it.
 */
export const withLibcCollation = (statements: string) => `
CREATE COLLATION english (locale = 'C');
${statements};
UPDATE pg_collation SET collcollate = 'en_US.UTF-8' WHERE collname = 'english'`;
