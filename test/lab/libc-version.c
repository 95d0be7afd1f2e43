/*
 * Preloaded into a server under test (LD_PRELOAD): the C library reports another version, as after an upgrade of the system.
 */
const char *
gnu_get_libc_version(void)
{
	return "2.99";
}
