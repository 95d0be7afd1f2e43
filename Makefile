# Builds and installs pg_replica.
#   make                 build the extension and, after "npm ci", the agent
#   make install         install both, with the pg_replica command beside PostgreSQL's programs
#   make install-units   install the systemd units into UNIT_DIR
#   make installcheck    run the regression tests against the installed extension, on a temporary server
#   make standalone, make install-standalone   build and install a single executable that embeds Node.js
#   make FAULT_INJECTION=1 install             install a second library, with pause points for the tests
# PG_CONFIG selects the PostgreSQL installation, and DESTDIR a staging root. NODE_RUNTIME names a Node.js installation
# (the directory that contains bin/node) for the server and the command to use.
PG_CONFIG ?= pg_config
# These three have the names that PGXS uses, so overriding one on the command line also applies to the extension.
bindir = $(shell "$(PG_CONFIG)" --bindir)
pkglibdir = $(shell "$(PG_CONFIG)" --pkglibdir)
datadir = $(shell "$(PG_CONFIG)" --sharedir)
BINDIR = $(bindir)
AGENT_DIR = $(datadir)/pg_replica
RUNTIME_DIR = $(pkglibdir)/pg_replica_runtime
FAULT_INJECTION_DIR = $(pkglibdir)/pg_replica_fault_injection
UNIT_DIR = /usr/local/lib/systemd/system
POSTGRES_HOME = $(or $(shell getent passwd postgres | cut -d: -f6),/var/lib/postgresql)
BUNDLE = dist/pg_replica.mjs
# The agent's own bundle and the files that it uses.
AGENT_FILES = dist/agent/*
STANDALONE = dist/pg_replica
MOVE_FUNCTIONS = packaging/move-functions.sh
# No function here benefits from JIT inlining, and building the bitcode would require clang.
EXTENSION_MAKE = $(MAKE) -C extension PG_CONFIG="$(PG_CONFIG)" with_llvm=no $(if $(filter environment,$(origin CC)),CC="$(CC)")

# A checksum of the sources. The scripts skip the installation if it matches the installed one.
BUILD_ID = LC_ALL=C cat extension/Makefile extension/*.[ch] extension/*/*.[ch] extension/pg_replica.control \
  extension/pg_replica.sh extension/sql/*.sql $(MOVE_FUNCTIONS) $(BUNDLE) | sha256sum | cut -d" " -f1

ifeq ($(FAULT_INJECTION),1)
all: extension
install: install-extension install-fault-injection-id
else
all: extension agent
install: install-extension install-move-functions install-agent $(if $(NODE_RUNTIME),install-runtime)
# Commands only start more slowly without this cache, which belongs to the Node.js that runs them.
	$(if $(DESTDIR),,"$(BINDIR)/pg_replica" --write-code-cache >/dev/null 2>&1 || true)
# A proxy's units may run commands of an earlier release.
	-$(if $(DESTDIR),,"$(BINDIR)/pg_replica" proxy migrate)
endif

extension:
	+$(EXTENSION_MAKE) all

# The npm package has a prebuilt agent and no sources. "make install" reports a missing agent.
agent:
	@if [ -d node_modules ] && [ -d src ]; then npm run --silent build; fi

install-extension:
	+$(EXTENSION_MAKE) install DESTDIR="$(DESTDIR)"
# Release 0.1.0 installed bitcode, which does not match this library.
	rm -rf "$(DESTDIR)$(pkglibdir)/bitcode/pg_replica" "$(DESTDIR)$(pkglibdir)/bitcode/pg_replica.index.bc"

install-fault-injection-id: install-extension
	$(BUILD_ID) > "$(DESTDIR)$(FAULT_INJECTION_DIR)/build-id"

install-agent:
	@if [ ! -f $(BUNDLE) ]; then \
	  echo "$(BUNDLE) does not exist: run \"npm ci && make\" first" >&2; exit 1; fi
	install -d "$(DESTDIR)$(AGENT_DIR)" "$(DESTDIR)$(AGENT_DIR)/agent" "$(DESTDIR)$(BINDIR)"
# A running agent has these files open. "install" replaces a file instead of writing to it.
	install -m 644 $(AGENT_FILES) "$(DESTDIR)$(AGENT_DIR)/agent"
	install -m 644 $(BUNDLE) "$(DESTDIR)$(AGENT_DIR)/pg_replica.mjs"
	install -m 644 dist/launcher.cjs "$(DESTDIR)$(AGENT_DIR)"
# Only 0.7.0 had these files.
	rm -f "$(DESTDIR)$(AGENT_DIR)/agent/program.cjs" "$(DESTDIR)$(AGENT_DIR)"/agent/*.cache
	$(BUILD_ID) > "$(DESTDIR)$(AGENT_DIR)/build-id"
	chmod 644 "$(DESTDIR)$(AGENT_DIR)/build-id"
# If npm shares this directory with PostgreSQL, its link is already the command. Writing to it would destroy the package.
	command="$(DESTDIR)$(BINDIR)/pg_replica"; readlink "$$command" | grep -q node_modules/pg_replica/ || { rm -f "$$command" && \
	  sed 's|@AGENT_DIR@|$(AGENT_DIR)|; s|@BINDIR@|$(BINDIR)|' extension/pg_replica.sh > "$$command" && chmod 755 "$$command"; }

install-move-functions:
	install -d "$(DESTDIR)$(AGENT_DIR)"
	sed 's|@BINDIR@|$(bindir)|' $(MOVE_FUNCTIONS) > "$(DESTDIR)$(AGENT_DIR)/move-functions.sh"
	chmod 644 "$(DESTDIR)$(AGENT_DIR)/move-functions.sh"

# The system's Node.js is linked, because the server's PATH may lead to an older one. Any other is copied, because the server
# usually cannot read a home directory. An earlier copy is always replaced, because units may name it.
install-runtime:
	install -d "$(DESTDIR)$(BINDIR)"
ifneq ($(if $(DESTDIR)$(wildcard $(RUNTIME_DIR)),,$(filter /usr /usr/local,$(NODE_RUNTIME))),)
	ln -sfn "$(NODE_RUNTIME)/bin/node" "$(BINDIR)/pg_replica_node"
else
	"$(NODE_RUNTIME)/bin/node" scripts/bundle/copy-runtime.mjs "$(NODE_RUNTIME)" "$(DESTDIR)$(RUNTIME_DIR)"
	ln -sfnr "$(DESTDIR)$(RUNTIME_DIR)/bin/node" "$(DESTDIR)$(BINDIR)/pg_replica_node"
endif

# Only a server built with systemd support reports that it is ready.
SERVICE_TYPE = $(if $(findstring --with-systemd,$(shell "$(PG_CONFIG)" --configure)),notify,exec)

install-units:
	install -d "$(DESTDIR)$(UNIT_DIR)"
	umask 022 && for unit in pg_replica.service pg_replica-witness.service; do \
	  sed -e 's|/usr/lib/postgresql/15/bin|$(BINDIR)|; s|=/usr/bin/pg_replica|=$(BINDIR)/pg_replica|' \
	    -e 's|/var/lib/postgresql|$(POSTGRES_HOME)|; s|^Type=notify|Type=$(SERVICE_TYPE)|' \
	    packaging/systemd/$$unit > "$(DESTDIR)$(UNIT_DIR)/$$unit" || exit 1; done

standalone:
	scripts/bundle/standalone.sh "$(STANDALONE)"

# Use this instead of "install".
install-standalone: install-extension install-move-functions
	@if [ ! -f "$(STANDALONE)" ]; then \
	  echo "$(STANDALONE) does not exist: run \"npm ci && make standalone\" first" >&2; exit 1; fi
	install -d "$(DESTDIR)$(BINDIR)"
	install -m 755 "$(STANDALONE)" "$(DESTDIR)$(BINDIR)/pg_replica"
	-$(if $(DESTDIR),,"$(BINDIR)/pg_replica" proxy migrate)

uninstall:
	$(EXTENSION_MAKE) uninstall DESTDIR="$(DESTDIR)"
# Releases 0.4.0 to 0.7.0 installed more scripts.
	rm -f "$(DESTDIR)$(datadir)"/extension/pg_replica--*.sql
	rm -f "$(DESTDIR)$(AGENT_DIR)/pg_replica.mjs" "$(DESTDIR)$(AGENT_DIR)/build-id" "$(DESTDIR)$(BINDIR)/pg_replica"
	rm -f "$(DESTDIR)$(AGENT_DIR)/launcher.cjs" "$(DESTDIR)$(AGENT_DIR)/launcher.cache" "$(DESTDIR)$(AGENT_DIR)/move-functions.sh"
	rm -rf "$(DESTDIR)$(AGENT_DIR)/agent" "$(DESTDIR)$(RUNTIME_DIR)" "$(DESTDIR)$(BINDIR)/pg_replica_node"
	-rmdir "$(DESTDIR)$(AGENT_DIR)"
# The link that scripts/install.sh made.
	for directory in "$${PG_REPLICA_LINK_DIR:-/usr/local/bin}" ~/.local/bin; do link="$(DESTDIR)$$directory/pg_replica"; \
	  [ "$$(readlink "$$link")" != "$(BINDIR)/pg_replica" ] || rm "$$link"; done

build-id:
	@$(BUILD_ID)

installed-build-id:
	@cat "$(if $(filter 1,$(FAULT_INJECTION)),$(FAULT_INJECTION_DIR),$(AGENT_DIR))/build-id" 2>/dev/null || echo none

installcheck:
	$(EXTENSION_MAKE) installcheck

clean:
	$(EXTENSION_MAKE) clean
	rm -rf build dist

.PHONY: all extension agent install install-extension install-agent install-fault-injection-id standalone install-standalone \
  install-move-functions install-runtime install-units uninstall build-id installed-build-id installcheck clean
