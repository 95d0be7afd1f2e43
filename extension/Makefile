# The C part of pg_replica (PGXS). From the top of the repository: make, make install, make installcheck.
#
# make FAULT_INJECTION=1 [install] builds (installs) a second library for the tests, and nothing else: the same sources
# with the points of base/fault_points.h compiled in, in a directory of its own. A server loads it with
#   dynamic_library_path = '$libdir/pg_replica_fault_injection:$libdir'
# The library that is shipped never contains them.

# A module uses only those listed before it; scripts/lint/extension-layers.mjs checks that.
SOURCES = \
	$(addprefix base/,settings lease json_writer lapse_stats fault_points) \
	$(addprefix fence/,fence_state own_logins quorum lapse stall dependents termination arrivals worker_wait member_names snapshot_guard \
		repair sessions role_guard marker_parking marker_guard lost_commits fence fence_functions answers sync_wait) \
	$(addprefix pooled/,kept_settings leftovers pooled_plans failed_copy pooled_session) \
	$(addprefix config/,config_files socket_path sync_list pooler_lookup guc) \
	$(addprefix wal/,slot_lookup walsenders wal_check send_guard archive_guard successors resume_check copy_guard stream_wait \
		feedback catalog_horizon slot_copies redo leftover_files database_copies) \
	$(addprefix compare/,heap_pages index_pages page_hashes) \
	$(addprefix log/,log_filter log_throttle log_relay) \
	$(addprefix workers/,status promotion_barrier worker_control worker_sql worker) \
	$(addprefix supervisor/,agent_process agent_message orphans supervisor) \
	socket_call primary_start shared_memory hooks pg_replica
OWN_HEADERS = $(wildcard *.h */*.h)

# Keep the build directory out of the debug information, so that builds are reproducible.
PG_CFLAGS = -Wall -Werror -fdebug-prefix-map="$(CURDIR)"=.
PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)

# regress/installcheck.sh starts a server of its own and runs these through pg_regress.
REGRESS_TESTS = extension settings lease
EXTRA_CLEAN = results regression.diffs regression.out fault_injection pg_replica_libpq pg_replica_supervise

ifneq ($(FAULT_INJECTION),1)

MODULE_big = pg_replica
OBJS = $(addsuffix .o,$(filter-out base/fault_points,$(SOURCES)))
EXTENSION = pg_replica
# The scripts of every version and upgrade step; see docs/contributing/releasing.md.
DATA = $(wildcard sql/pg_replica--*.sql)
# PGXS installs these into bindir. PROGRAM cannot be used, because it shares OBJS with MODULE_big.
SCRIPTS_built = pg_replica_libpq pg_replica_supervise

include $(PGXS)

$(OBJS): $(OWN_HEADERS) Makefile

pg_replica_libpq: libpq_bridge.c Makefile
	$(CC) $(CFLAGS) -I$(includedir) $(CPPFLAGS) -DSERVER_VERSION_NUM=$(VERSION_NUM) -o $@ $< $(LDFLAGS) $(LDFLAGS_EX) $(libpq)

pg_replica_supervise: supervise.c Makefile
	$(CC) $(CFLAGS) $(CPPFLAGS) -o $@ $< $(LDFLAGS) $(LDFLAGS_EX)

else

FAULT_LIBRARY = fault_injection/pg_replica.so
FAULT_SOURCES := $(basename $(shell grep -l fault_points.h $(addsuffix .c,$(SOURCES))))
FAULT_OBJS = $(patsubst %,fault_injection/%.o,$(FAULT_SOURCES))
# The other modules are those of the shipped library, and are compiled by its rules.
COMMON_OBJS = $(addsuffix .o,$(filter-out $(FAULT_SOURCES),$(SOURCES)))

include $(PGXS)

FAULT_INSTALL_DIR = $(DESTDIR)$(pkglibdir)/pg_replica_fault_injection

all: $(FAULT_LIBRARY)

$(FAULT_LIBRARY): $(FAULT_OBJS) $(addsuffix .c,$(SOURCES))
	$(MAKE) FAULT_INJECTION=0 $(COMMON_OBJS)
	$(CC) $(CFLAGS) -shared -o $@ $(FAULT_OBJS) $(COMMON_OBJS) $(LDFLAGS) $(LDFLAGS_SL)

fault_injection/%.o: %.c $(OWN_HEADERS) Makefile
	@$(MKDIR_P) $(@D)
	$(CC) $(CFLAGS) $(CFLAGS_SL) $(CPPFLAGS) -DPG_REPLICA_FAULT_INJECTION -c -o $@ $<

install: install-fault-injection
install-fault-injection: $(FAULT_LIBRARY)
	$(MKDIR_P) '$(FAULT_INSTALL_DIR)'
	$(INSTALL_SHLIB) $(FAULT_LIBRARY) '$(FAULT_INSTALL_DIR)/'

uninstall: uninstall-fault-injection
uninstall-fault-injection:
	rm -rf '$(FAULT_INSTALL_DIR)'

.PHONY: install-fault-injection uninstall-fault-injection

endif

installcheck:
	sh regress/installcheck.sh "$(PG_CONFIG)" $(REGRESS_TESTS)

.PHONY: installcheck
