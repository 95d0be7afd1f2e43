# The C part of pg_replica (PGXS). From the top of the repository: make, make install, make installcheck.
#
# make FAULT_INJECTION=1 [install] builds (installs) a second library for the tests, and nothing else: the same sources
# with the points of fault_points.h compiled in, in a directory of its own. A server loads it with
#   dynamic_library_path = '$libdir/pg_replica_fault_injection:$libdir'
# The library that is shipped never contains them.
SOURCES = pg_replica guc lease sync_list fence marker_guard sessions repair worker_wait arrivals sync_wait member_names walsenders \
	primary_start archive_guard cluster_config log_throttle log_relay supervisor agent_process agent_message socket_call \
	status worker worker_control worker_sql slot_copies catalog_horizon successors stream_wait resume_check feedback \
	marker_parking role_guard config_files pooler_lookup json_writer fence_functions \
	settings shared_memory fence_state hooks slot_lookup socket_path

# Keep the build directory out of the debug information, so that builds are reproducible.
PG_CFLAGS = -Wall -Werror -fdebug-prefix-map="$(CURDIR)"=.
PG_CONFIG ?= pg_config
PGXS := $(shell $(PG_CONFIG) --pgxs)

# regress/installcheck.sh starts a server of its own and runs these through pg_regress.
REGRESS_TESTS = extension settings lease
EXTRA_CLEAN = results regression.diffs regression.out fault_injection pg_replica_libpq

ifneq ($(FAULT_INJECTION),1)

MODULE_big = pg_replica
OBJS = $(addsuffix .o,$(SOURCES))
EXTENSION = pg_replica
# The scripts of every version and upgrade step; see docs/contributing/releasing.md.
DATA = $(wildcard sql/pg_replica--*.sql)
# PGXS installs these into bindir. PROGRAM cannot be used, because it shares OBJS with MODULE_big.
SCRIPTS_built = pg_replica_libpq

include $(PGXS)

$(OBJS): pg_replica.h fault_points.h Makefile

pg_replica_libpq: libpq_bridge.c Makefile
	$(CC) $(CFLAGS) -I$(includedir) $(CPPFLAGS) -DSERVER_VERSION_NUM=$(VERSION_NUM) -o $@ $< $(LDFLAGS) $(LDFLAGS_EX) $(libpq)

else

FAULT_LIBRARY = fault_injection/pg_replica.so
FAULT_OBJS = $(patsubst %,fault_injection/%.o,$(SOURCES) fault_points)

include $(PGXS)

FAULT_INSTALL_DIR = $(DESTDIR)$(pkglibdir)/pg_replica_fault_injection

all: $(FAULT_LIBRARY)

$(FAULT_LIBRARY): $(FAULT_OBJS)
	$(CC) $(CFLAGS) -shared -o $@ $(FAULT_OBJS) $(LDFLAGS) $(LDFLAGS_SL)

fault_injection/%.o: %.c pg_replica.h fault_points.h Makefile
	@$(MKDIR_P) fault_injection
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
