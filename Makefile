# Targets for developers and CI. ".ci/run" calls them after it has installed the required tools.

GO ?= go
GOLANGCI ?= golangci-lint
FUZZTIME ?= 30s

# Every target uses the build settings in .ci/env. To debug with Delve, build with plain Go instead.
quote = '$(subst ','\'',$(1))'
go_env = $(shell GO=$(call quote,$(GO)) GOFLAGS=$(call quote,$(GOFLAGS)) GOTOOLCHAIN=$(call quote,$(GOTOOLCHAIN)) \
	sh -c '. .ci/env && echo "$$$(1)"')
override CGO_ENABLED := $(call go_env,CGO_ENABLED)
override GOFLAGS := $(call go_env,GOFLAGS)
override GOTOOLCHAIN := $(call go_env,GOTOOLCHAIN)
export GO CGO_ENABLED GOFLAGS GOTOOLCHAIN

# SHORT=1 selects the short form of a check, which ".ci/run" uses for every change. The default is
# the full form. Each SHORT_ list below contains prefixes of test names.
SHORT ?=
space := $() $()
# $(call pattern,PREFIXES) is a regular expression for the -run and -skip flags.
pattern = '^($(subst $(space),|,$(strip $(1))))'
# $(call short_run,PREFIXES) restricts the short form to the given tests.
short_run = $(if $(SHORT),-run $(call pattern,$(1)))

SHORT_E2E = TestGuideExamples TestReadmeProgram
SHORT_TRANSPORT = TestGoldenResponses TestAccess$$ TestForward TestRandomChanges TestRawUploads \
	TestUploadAndDownload TestRangesAndConditions TestInterruptedUpload TestZipStream TestResumableUploadStoresEveryByte \
	TestFileRoundTrip TestIdempotency TestRetryReplays TestRateLimits$$ TestRotationRevokes \
	TestActionClient TestStreamedResponses TestSiteServesFiles TestMalformedRequests TestClientsUseTheSelectedProtocol
SHORT_RACE = Test.*(Concurrent|Contention|Contend|WinsRaces) TestRandomChanges TestRandomFaults \
	TestLiveResultsShow TestThreeNodeCluster
SHORT_BROWSER = TestBrowser$$ TestBrowserPortalSuggestsRelations TestBrowserSignsIn TestBrowserFirstRun TestBrowserUploads \
	TestBrowserPortal$$ TestBrowserPortalAccess TestBrowserPortalBrowse TestBrowserPortalByKeyboard \
	TestBrowserPortalCluster TestBrowserPortalDesignTracker TestBrowserPortalHostileData \
	TestBrowserPortalAddsAdvisedIndex TestBrowserPortalManages TestClientInBrowser TestTodoPageAsSiteInBrowser \
	TestBrowserDocs TestBrowserPortalFileAndLocation TestBrowserPortalListsReferrers TestBrowserPortalPreviews
# Tests with deliberately expensive requests, which exceed the request timeout when slowed down.
HEAVY = TestAmplification$$ TestLargeStoredData$$ TestLargestBundle TestRestoreKeepsRenamedEntitiesWithin \
	TestRejectedUpdateByQueryIsBounded TestActorCopiesAreLimited

REST = ./api/internal/resttest/...
# Packages with their own goroutines or locks.
RACE_API = base/throttle base/directory base/wire usergrid/assets \
	usergrid/counters/requests ext/audit ext/changes ext/functions/... ext/thumbnail ext/transfer ext/webhooks resttest/...
RACE_BENCH = client history load mesh workload
RACE ?= . ./internal/... ./storage ./raftfsm/raftlog ./node/... ./api ./api/schema ./push/... \
	$(addprefix ./api/internal/,$(RACE_API)) $(addprefix ./bench/internal/,$(RACE_BENCH))
# Packages that have larger or additional tests under the e2e tag.
E2E = $(sort $(dir $(shell grep -rlE 'go:build e2e|testscale\.(Pick|Full|ReduceRapid)' --include='*_test.go' .)))

# JavaScript tools, and the sources that they format. See also .prettierignore.
NODE_BIN = sdk/node_modules/.bin
JS_SOURCES = 'web/**/*.{js,ts}' 'sdk/{src,test}/**/*.{js,ts}' \
	cmd/trellis/testdata/paste.mjs sdk/build.js 'api/internal/ext/functions/sandbox/**/*.{js,mjs}' 'api/internal/ext/functions/js/**/*.js' \
	cmd/trellis/internal/bundle/trellis.d.ts 'cmd/trellis/internal/bundle/node/*.js' \
	'cmd/trellis/internal/app/starter/*/*.{js,ts}' 'bench/**/*.js' \
	'api/internal/ext/functions/sandbox/{intl,testdata/node}/*.{js,mjs}' \
	'internal/collation/*.mjs' \
	'examples/tracker/{src/*.{ts,tsx,css},test/*.js,functions/index.ts}' \
	'examples/chat/{public/*.js,test/*.mjs,functions/index.ts}' \
	'examples/clients/{*.js,example.ts,functions/index.ts}'

.PHONY: run trellis require-go portal polyfills build release check format lint layers test test-all e2e core forwarded http2 race alerts alerts-faults \
	browser client test-client format-js lint-js reference fuzz bench soak soak-ci survive planned \
	campaign cost corpus upgrade proxies services s3 s3-tests test-example test-generated race-build test-server

build: trellis
	$(GO) build -ldflags -w -o trellis-import ./cmd/trellis-import

# Builds ./trellis and runs one node. TRELLIS_ variables configure it.
run: trellis
	@exec ./trellis serve

trellis: require-go
	@exec .ci/build

# Downloads the toolchain if necessary, and fails if Go is missing or too old.
require-go:
	@$(GO) list -m >/dev/null || { echo 'Trellis requires Go 1.27 or later; see https://go.dev/doc/install' >&2; exit 1; }

# Builds the server for the checks that start it. Go links it again only if its source has changed.
# Tests of the guides add its directory to PATH, so the file must be named trellis.
TEST_SERVER = "$(CURDIR)/bin.test/trellis"
test-server:
	$(GO) build -ldflags -w -o $(TEST_SERVER) ./cmd/trellis

# Builds reproducible binaries, Debian packages and checksums in dist.
release:
	.ci/release

check:
	.ci/run

format:
	@unformatted="$$(gofmt -l .)" || exit 1; \
	if [ -n "$$unformatted" ]; then echo 'these files are not formatted; run "gofmt -w .":'; echo "$$unformatted"; exit 1; fi

lint:
	$(GOLANGCI) run --allow-parallel-runners ./...

layers:
	$(GO) test -run 'TestLayers|TestPackageComments' ./cmd/trellis

# Runs all but the expensive tests. "make lint" and "go test ./..." run vet.
test: require-go
	$(GO) test -short -vet=off ./...

# Runs "go test ./...". The short form omits the tests that "make test" runs in the same way. It also
# omits the longest tests of faults, for which it has "soak-ci", "survive" and "planned".
LONG_FAULTS = Test.*SurvivesLeaderKill TestMoveFilesToObjectStore
test-all:
	$(GO) test -timeout 30m $(if $(SHORT),-vet=off -skip $(call pattern,$(LONG_FAULTS)) \
		$$(.ci/expensive-tests | grep -vx -e ./bench -e ./node),./...)

# Runs the tests at full size, and those that need curl, openssl or Node.js. The packages run one at
# a time, because several of them use all CPUs, and their servers have the timeouts of production.
e2e:
	$(GO) test -tags e2e -vet=off -p 1 -timeout 60m $(call short_run,$(SHORT_E2E)) \
		$(if $(SHORT),./cmd/trellis,$(E2E))

# Runs the tests of the Usergrid API against a server without extensions.
core:
	APITEST_CORE=1 $(GO) test -vet=off $(if $(SHORT),-short) -count 1 ./api/internal/resttest/usergrid

# Runs the API tests with every request sent to a node that has no replica of the application.
forwarded:
	APITEST_FORWARDING=1 $(GO) test -vet=off -count 1 -timeout 30m \
		$(call short_run,$(SHORT_TRANSPORT)) -skip $(call pattern,$(HEAVY)) $(REST)

# Runs the API tests over TLS and HTTP/2.
http2:
	APITEST_HTTP2=1 $(GO) test -vet=off -count 1 -timeout 30m \
		$(call short_run,$(SHORT_TRANSPORT)) $(REST)

# The race detector makes tests CPU-bound, so clusters time out if many tests run in parallel. It
# needs cgo and compiles every package again.
RACE_TEST = CGO_ENABLED=1 $(GO) test -race -vet=off $(if $(SHORT),$(SHORT_RACE_PACKAGES),$(RACE))
SHORT_RACE_PACKAGES = $(sort $(dir $(shell grep -rlE '^func ($(subst $(space),|,$(strip $(SHORT_RACE))))' \
	--include='*_test.go' ./node/*_test.go ./api/internal/resttest)))
race:
	$(RACE_TEST) -p 1 -parallel 2 -timeout 90m $(call short_run,$(SHORT_RACE)) -skip $(call pattern,$(HEAVY))

# Compiles those tests without running them.
race-build:
	$(RACE_TEST) -exec true

# Checks and tests the Prometheus alert rules. Requires promtool.
alerts:
	promtool check rules docs/monitoring/alerts.yaml
	promtool test rules docs/monitoring/alerts.test.yaml

# Triggers each alert with a real fault, in about 15 minutes. Requires prometheus and the privileges
# of "bench soak --netns --disks".
alerts-faults:
	$(GO) test -tags alerts -run TestAlerts -count 1 -timeout 1h -v ./bench

# Tests the proxy configurations in docs/install. Requires nginx and caddy.
proxies:
	$(GO) test -tags proxies -vet=off -run TestProxyConfigurations -count 1 ./cmd/trellis

# Sends email to a real SMTP server, and webhooks to a real HTTPS server. Requires mailpit and nginx.
# The small run of the push benchmark fails unless each device gets a broadcast once.
services: test-server
	TEST_SERVICES=1 $(GO) test -vet=off -count 1 -run $(call pattern,TestService) ./cmd/trellis
	$(GO) run ./bench push --server $(TEST_SERVER) --devices 2000 --rounds 1

# Runs the tests of S3 against a real server instead of the in-process one. Requires weed (SeaweedFS),
# npm and Chromium.
S3_REST = Test.*(ObjectStore|S3) TestResumableUpload TestDeletedUploads TestFailedUpload TestFileIsMoved \
	TestExportReportsMissingFiles TestUserQuota$$ TestSiteServesFiles TestThumbnailOfFileThatIsBeingReplaced
S3_CLUSTER = TestArchiveSurvivesObjectLock \
	$(if $(SHORT),,TestMoveFilesToObjectStore TestClearIsUndoneFromTheArchive TestLostClusterIsRestoredPaused)
S3_TEST = $(GO) test -vet=off -count 1
s3: sdk/node_modules test-server
	.ci/with-s3 $(MAKE) s3-tests

# SeaweedFS delays writes to new buckets for its first 20 seconds, which the first tests tolerate.
s3-tests:
	$(S3_TEST) ./internal/objects ./node/backup
	$(S3_TEST) -run $(call pattern,$(S3_REST)) \
		$(sort $(dir $(shell grep -rl --exclude-dir=routes --exclude-dir=browser objectstest.Start ./api/internal/resttest)))
	$(S3_TEST) -run $(call pattern,$(S3_CLUSTER)) ./cmd/trellis
	TRELLIS=$(TEST_SERVER) node --test sdk/test/resumable.test.js

# Tests the portal, the hosted pages and a deployed site in a headless browser.
# Requires Chromium or Chrome, and npm.
browser: sdk/node_modules
	$(GO) test -tags browser -vet=off -count 1 -timeout 45m $(if $(SHORT),$(call short_run,$(SHORT_BROWSER)),-run Browser) \
		./api/internal/usergrid/accounts/pages ./api/internal/resttest/browser $(if $(SHORT),,./cmd/trellis)

# Rebuilds the committed JavaScript client that the server embeds. Requires Node.js and npm.
client: sdk/node_modules
	cd sdk && node build.js

# Rebuilds the committed libraries of the portal and of /docs. Requires Node.js and npm.
portal: sdk/node_modules
	node web/build.js

# Rebuilds the committed polyfills of web APIs and Node.js modules. Requires Node.js and npm.
polyfills: sdk/node_modules
	node api/internal/ext/functions/sandbox/build.mjs

sdk/node_modules: sdk/package-lock.json
	cd sdk && npm ci --ignore-scripts --prefer-offline && touch node_modules

# Formats the JavaScript and TypeScript sources with Prettier.
format-js: sdk/node_modules
	$(NODE_BIN)/prettier --write --log-level warn $(JS_SOURCES)

# Checks the formatting of those sources, and type-checks the portal and the documentation site.
# Also checks that the committed libraries and polyfills match their source.
lint-js: sdk/node_modules
	$(NODE_BIN)/prettier --check $(JS_SOURCES)
	$(NODE_BIN)/tsc -p web
	node web/build.js --check
	node api/internal/ext/functions/sandbox/build.mjs --check

# Checks that the committed client matches its source, and tests it in Node.js and in a browser.
# Requires openssl.
test-client: sdk/node_modules lint-js test-server
	cd sdk && node build.js --check && TRELLIS=$(TEST_SERVER) node --test test/*.test.js

examples/tracker/node_modules: examples/tracker/package-lock.json
	cd examples/tracker && npm ci --ignore-scripts --prefer-offline && touch node_modules

# Deploys the example applications to three nodes, and tests them in Chromium: the chat while it
# moves to another partition, and the tracker while a node is killed.
test-example: sdk/node_modules examples/tracker/node_modules test-server
	TRELLIS=$(TEST_SERVER) node --test examples/chat/test/chat.test.mjs
	cd examples/tracker && TRELLIS=$(TEST_SERVER) npm test

examples/clients/node_modules: examples/clients/package-lock.json
	cd examples/clients && npm ci --ignore-scripts --prefer-offline && touch node_modules

# Generates Go and TypeScript clients from an application's OpenAPI document, and runs both.
test-generated: examples/clients/node_modules test-server
	cd examples/clients && TRELLIS=$(TEST_SERVER) node --test clients.test.js

# Regenerates the reference pages for the CLI, the settings and the error codes.
reference:
	$(GO) test ./cmd/trellis ./api/internal/base/wire -run ReferenceIsCurrent -rewrite

# Records the locale data of functions, and the results that tests expect, from Node.js 20.
.PHONY: intl
intl:
	ZONES="$$(unzip -Z1 query/ql/zoneinfo.zip)" node api/internal/ext/functions/sandbox/intl/generate.mjs
	node api/internal/ext/functions/sandbox/testdata/node/record.mjs intl

# Records the orders of Han characters from Node.js 26.
.PHONY: collation
collation:
	node internal/collation/han_gen.mjs

# Replaces the JavaScript engine with QUICKJS_VERSION of the npm package quickjs-wasi, and prints the
# checksum that TestEngineIsPinned must expect. Also compare LICENSE.quickjs-ng with its upstream.
QUICKJS_VERSION ?= 3.12.0
QUICKJS_DIR = api/internal/ext/functions/sandbox/quickjs
.PHONY: quickjs
quickjs:
	@set -e; dir="$$(mktemp -d)"; trap 'rm -rf "$$dir"' EXIT; \
	(cd "$$dir" && npm pack --silent quickjs-wasi@$(QUICKJS_VERSION) && tar -xzf quickjs-wasi-*.tgz); \
	install -m 644 "$$dir/package/quickjs.wasm" $(QUICKJS_DIR)/quickjs.wasm; \
	install -m 644 "$$dir/package/LICENSE" $(QUICKJS_DIR)/LICENSE.quickjs-wasi; \
	shasum -a 256 $(QUICKJS_DIR)/quickjs.wasm

# Runs each fuzz target for FUZZTIME.
fuzz:
	.ci/fuzz $(FUZZTIME)

# Runs a load test. BENCH adds flags, such as --url for a running server.
bench:
	$(GO) run ./bench run $(BENCH)

# Injects faults into a three-node cluster for hours. SOAK adds flags, such as --netns for network
# faults, which requires root.
soak:
	$(GO) run ./bench soak --schedules 100 $(SOAK)

# Injects partial failures into simulated clusters. The default takes about an hour of CPU time.
FAULTS ?= 10000
campaign:
	GOGC=400 $(GO) test -vet=off -count 1 -timeout 0 -run TestPartialFailures ./node -faults $(FAULTS)
	$(GO) test -vet=off -count 1 -timeout 0 -run TestTwoBrokenLinks ./node -faults 120
	$(GO) test -vet=off -count 1 -timeout 0 -run TestMoveSurvivesFaults ./node -move-clusters 30

# The timeouts of the following targets are generous because CI machines may be busy.
soak-ci: test-server
	$(GO) run ./bench soak --server $(TEST_SERVER) $(if $(SHORT),--schedules 1 --restores 1,--schedules 6 --restores 5 --move-every 3) --duration 10s --ready 2m --agree 2m $(SOAK)

# Kills the leader during background tasks and verifies their results.
survive: test-server
	$(GO) run ./bench survive --server $(TEST_SERVER) $(addprefix --works ,counters feed clear rename $(if $(SHORT),,stock transfers broadcast apns)) \
		--counts 10000 --followers 3000 --entities 40000 --listings 5000 --devices 20000 --every 1s --down 1s --ready 2m

# Grows, shrinks and restarts a cluster under load. No request may fail.
planned: test-server
	$(GO) run ./bench planned --server $(TEST_SERVER) --ready 2m

# Fails if a command takes far more CPU time per unit of work than an ordinary create. It has no
# short form, because the unit tests already check that its workloads run.
COSTTIME ?= 2m
cost:
	$(if $(SHORT),@echo "runs only in the full form",$(GO) test -vet=off -v -run '^$$' -bench CostPerUnit -benchtime 1x ./raftfsm -cost-search $(COSTTIME))

# Records the logs of the tests with their results, for the next release; see
# docs/contributing/releases.md.
corpus:
	@set -e; dir="$$(mktemp -d)"; \
	CORPUS="$$dir" $(GO) test -tags corpus -vet=off -count 1 -timeout 60m ./raftfsm $(REST); \
	$(GO) test -vet=off -count 1 -timeout 60m -run TestCorpus ./raftfsm -corpus "$$dir" -complete-corpus; \
	echo "To replay the logs, run: go test ./raftfsm -run TestCorpus -corpus $$dir"

# Upgrades a cluster of the latest release to the work tree; see docs/contributing/releases.md.
upgrade:
	.ci/upgrade
