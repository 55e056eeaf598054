# The verbs of this project. `make demo` and `make test` are the two to know.

GO ?= go
FUZZTIME ?= 10s
# make sim runs SEEDS seeds from SEED on.
SEED ?= 1
SEEDS ?= 1000
UNIT = $(shell $(GO) list ./... | grep -v '/tests$$')

.PHONY: build deb rpm demo demo-stop deps test short day nightly sim mutants race check fuzz e2e bench bench-growth clean

build: ## bin/sheep, bin/dog, bin/sheepfs; bin/collie is dog by its old name, bin/mount.sheepfs what mount calls
	$(GO) build -o bin/ ./cmd/...
	ln -sf dog bin/collie
	ln -sf sheepfs bin/mount.sheepfs

deb rpm: ## a package in bin/; cmd/packaging/build.sh lists the variables, such as VERSION
	GO='$(GO)' cmd/packaging/build.sh bin $@

demo: build ## three sheep on this machine, a disk on them, one sheep killed
	tests/demo/demo.sh start

demo-stop: ## end what demo started and remove its data
	tests/demo/demo.sh stop

deps: ## the Debian packages that the tests use
	tests/deps.sh

test: deps ## everything: units, and real processes with real clients
	$(GO) test -count=1 -timeout 41m ./...

short: deps ## the same with shorter storms
	$(GO) test -count=1 -short -timeout 15m ./...

day: ## the packages under systemd: five machines through an administrator's day
	tests/deps.sh systemd-nspawn:systemd-container pgrep:procps rpm:rpm man:man-db chromium:chromium
	SHEEP_TEST_LONG=1 $(GO) test -count=1 -v -timeout 30m -run 'TestTheLifeOfAPackage|TestAnAdministratorsDay' ./tests

nightly: deps day ## the long forms of the tests that break machines; with SHEEP_TEST_PREVIOUS=DIR, an upgrade from the programs there
	SHEEP_TEST_STORM=3m SHEEP_TEST_ROUNDS=20 SHEEP_TEST_OBJECTS=2000 \
		$(GO) test -count=1 -v -timeout 60m -run 'Storm$$|TestAllKilledAtOnce|TestAnEmptyNodeIsFilled' ./tests
	SHEEP_TEST_LONG=1 $(GO) test -count=1 -timeout 20m ./sheep/cluster/...
	tests/deps.sh virsh:libvirt-clients libvirtd:libvirt-daemon libvirtd:libvirt-daemon-driver-qemu
	SHEEP_TEST_LONG=1 $(GO) test -count=1 -v -timeout 20m -run 'LiveMigration|UnderLibvirt|ReplacedVhostUser|FromThePreviousRelease' ./tests
	tests/deps.sh chromium:chromium spin:spin
	tests/model/check.sh
	SHEEP_TEST_LONG=1 $(GO) test -count=1 -timeout 15m -run TestTheStatusPageInABrowser ./tests
	for driver in zookeeper corosync accord; do \
		SHEEP_TEST_DRIVER=$$driver SHEEP_TEST_STORM=3m $(GO) test -count=1 -v -timeout 15m -run 'TestStorm$$' ./tests || exit; \
	done

sim: ## whole clusters in one process each, under faults; a seed repeats its run
	$(GO) run ./tests/sim -seed $(SEED) -n $(SEEDS)

mutants: ## break one rule at a time, and show that the simulation finds it within 200 seeds
	$(GO) run ./tests/sim -mutants -n 200

race: ## the unit tests with the race detector
	$(GO) test -race -timeout 15m $(UNIT)

e2e: deps ## only the tests with real processes, telling what they do
	$(GO) test -count=1 -v -timeout 38m ./tests

check: ## form, vet, staticcheck, rules of the tree, race detector
	@test -z "$$(gofmt -l .)" || { gofmt -l .; echo 'run gofmt -w on these files'; exit 1; }
	$(GO) vet ./...
	$(GO) fix -diff ./...
	$(GO) tool staticcheck -checks all ./...
	$(GO) mod tidy -diff
	$(GO) test -race -timeout 15m $(UNIT)

fuzz: ## every fuzz target for FUZZTIME
	tests/fuzz.sh $(FUZZTIME)

bench: build ## figures beside those of the raw disk, and of C_SHEEP if it is set
	$(GO) run ./tests/bench

bench-growth: build ## how costs grow with size, objects, disks and snapshots
	$(GO) run ./tests/bench -growth

clean: ## remove what make build made
	rm -rf bin
