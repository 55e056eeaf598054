# The verbs of this project. `make demo`, `make quick` and `make test` are the ones to know.

GO ?= go
FUZZTIME ?= 10s
# make sim runs SEEDS seeds from SEED on.
SEED ?= 1
SEEDS ?= 1000
# E2E are the tests with real processes, and UNIT is the rest, without the static checks.
E2E = $(addprefix sheepdog/tests/,storm membership durability attachments volumes clients nbd drives packaging compat csi sheepfs)
UNIT = $(filter-out $(E2E) sheepdog/tests/static,$(shell $(GO) list ./...))
LONG = sheepdog/tests/sheepfs sheepdog/tests/sim

# SUMMARY runs GOTEST and sums it up. A skip is a failure unless a -skips names its
# reason; tests/lib/tier explains the reasons. tests/static runs vet.
SUMMARY = $(GO) run ./tests/lib/summary -skips helper,machine,root,other-build
GOTEST = $(GO) test -json -vet=off -count=1

.PHONY: build deb rpm proxmox image kubernetes bench-kubernetes module demo demo-stop deps quick test compat day nightly sim mutants race check fuzz e2e bench bench-growth bench-scale clean

build: ## bin/sheep, bin/dog, bin/sheepfs, bin/sheep-csi; bin/collie is dog by its old name, bin/mount.sheepfs what mount calls
	$(GO) build -o bin/ ./cmd/...
	ln -sf dog bin/collie
	ln -sf sheepfs bin/mount.sheepfs

deb rpm proxmox: ## a package in bin/; cmd/packaging/build.sh lists the variables, such as VERSION
	GO='$(GO)' cmd/packaging/build.sh bin $@

image: ## bin/image.tar, the container image for the Helm chart, with the name IMAGE
	GO='$(GO)' cmd/packaging/image.sh bin/image.tar '$(or $(IMAGE),sheepdog:latest)'

module: ## give the Go module the path MODULE, so that go get can fetch it
	cmd/packaging/set-module.sh '$(MODULE)'

demo: build ## three sheep on this machine, a disk on them, one sheep killed
	tests/demo/demo.sh start

demo-stop: ## end what demo started and remove its data
	tests/demo/demo.sh stop

deps: ## the Debian packages that the tests use
	tests/deps.sh

# No test needs debug information, and writing it takes a good part of a first build.
quick test: export GOFLAGS := $(shell $(GO) env GOFLAGS) -gcflags=all=-dwarf=false

quick: ## units and clusters in one process; needs only Go
	$(SUMMARY) -skips short,package,c-sheepdog,nightly $(GOTEST) -short $(UNIT)

# The tests with real processes mostly wait, so the others run beside them, the longest first. The
# static checks take what is left of the processors. One build comes before, or each would make its own.
test: deps ## also static checks, real processes with real clients, and a short storm
	$(GO) build ./...
	@$(SUMMARY) -skips c-sheepdog,nightly $(GOTEST) -p 1 -timeout 30m $(filter-out $(LONG),$(E2E)) \
		+ $(GOTEST) -timeout 60m $(LONG) $(filter-out $(LONG),$(UNIT)) + $(GOTEST) -timeout 60m ./tests/static

compat: ## against C Sheepdog and QEMU 5.2, which variables name; required before a tag
	@for name in C_SHEEP C_DOG QEMU_IMG_SHEEPDOG QEMU_IO_SHEEPDOG QEMU_SYSTEM_SHEEPDOG; do \
		test -n "$$(printenv $$name)" || { echo "$$name names no program; see docs/CONTRIBUTING.md" >&2; exit 1; }; \
	done
	tests/deps.sh
	$(SUMMARY) -skips nightly $(GOTEST) -p 1 -timeout 30m $(E2E) ./cmd/dog

DAY = systemd-nspawn:systemd-container pgrep:procps rpm:rpm man:man-db chromium:chromium
LIBVIRT = virsh:libvirt-clients libvirtd:libvirt-daemon libvirtd:libvirt-daemon-driver-qemu

day nightly: export SHEEP_TEST_LONG = 1

day: ## the packages under systemd: five machines through an administrator's day
	tests/deps.sh $(DAY)
	$(GO) test -count=1 -v -timeout 30m -run 'TestTheLifeOfAPackage|TestAnAdministratorsDay' ./tests/packaging

nightly: ## every test in its long form, with new seeds; with SHEEP_TEST_PREVIOUS=DIR, an upgrade from the programs there
	tests/deps.sh $(DAY) $(LIBVIRT) spin:spin aws:awscli pg_createcluster:postgresql
	SHEEP_TEST_STORM=3m SHEEP_TEST_ROUNDS=20 SHEEP_TEST_OBJECTS=2000 \
		$(SUMMARY) -skips c-sheepdog $(GOTEST) -p 1 -timeout 3h ./...
	for driver in zookeeper corosync accord; do \
		SHEEP_TEST_DRIVER=$$driver SHEEP_TEST_STORM=3m $(SUMMARY) $(GOTEST) -timeout 15m -run '^TestStorm$$' ./tests/storm || exit; \
	done
	tests/model/check.sh

# The lab has no network to build the image, so the guide's first command runs here.
define LAB
	@test -x '$(SIDECARS)/csi-provisioner' || { echo "SIDECARS names no folder with the sidecars; see docs/CONTRIBUTING.md" >&2; exit 1; }
	$$(grep -m1 '^    make image' docs/guides/kubernetes.md)
	SIDECARS='$(abspath $(SIDECARS))' tests/kubernetes/lab.sh .cache/kubernetes tests/kubernetes/$1
endef

kubernetes: ## the Helm chart and PostgreSQL on a real Kubernetes; as root, with the programs in SIDECARS
	$(call LAB,day.sh)
	PATH='$(abspath .cache/kubernetes/k8s/bin)':$$PATH $(GO) test -count=1 -run TestTheChart ./tests/csi

bench-kubernetes: ## how fast claims get volumes there; for a quiet machine
	$(call LAB,speed.sh)

sim: ## whole clusters in one process each, under faults; a seed repeats its run
	$(GO) run ./tests/sim -seed $(SEED) -n $(SEEDS)

mutants: ## break one rule at a time, and show that the simulation finds it within 200 seeds
	$(GO) run ./tests/sim -mutants -n 200

race: ## the unit tests with the race detector
	$(GO) test -race -timeout 15m $(UNIT)

e2e: deps ## only the tests with real processes, telling what they do
	$(GO) test -count=1 -p 1 -v -timeout 30m $(E2E)

check: ## only the static checks and the rules of the tree
	SHEEP_TEST_LONG=1 $(GO) test -vet=off -count=1 -timeout 30m ./tests/static ./tests/rules

fuzz: ## every fuzz target for FUZZTIME
	tests/fuzz.sh $(FUZZTIME)

bench: build ## figures beside those of the raw disk, and of C_SHEEP if it is set
	$(GO) run ./tests/bench

bench-growth: build ## how costs grow with size, objects, disks and snapshots
	$(GO) run ./tests/bench -growth

bench-scale: build ## restarts, failures and the data path at real sizes; as root. BASE=DIR ROWS=1,3-5 SHRINK=10
	$(GO) run ./tests/bench -scale -base "$(BASE)" -rows "$(ROWS)" -shrink $(or $(SHRINK),1) $(if $(MILLION),-million)

clean: ## remove what make build made
	rm -rf bin
