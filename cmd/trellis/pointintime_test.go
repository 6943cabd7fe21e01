package main

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// The tests in this file check point-in-time restore from the outside. These environment variables
// extend them.
const (
	// allStoresVariable runs every test with all combinations of cluster size and store.
	allStoresVariable = "TEST_ALL_STORES"
	// s3EndpointVariable replaces the in-process object store with a real one.
	s3EndpointVariable = "TEST_S3_ENDPOINT"
)

// archiveSetup is a combination of cluster size and store.
type archiveSetup struct {
	nodes int
	s3    bool // whether the store is a bucket instead of a directory
}

// forEachSetup runs a parallel subtest for each of the usual setups. If allStoresVariable is set,
// it uses both kinds of store with each of their cluster sizes.
func forEachSetup(t *testing.T, usual []archiveSetup, test func(*testing.T, archiveSetup)) {
	t.Parallel()
	for _, u := range usual {
		for _, s := range []archiveSetup{{u.nodes, false}, {u.nodes, true}} {
			if s == u || os.Getenv(allStoresVariable) != "" {
				t.Run(fmt.Sprintf("nodes=%d,s3=%t", s.nodes, s.s3), func(t *testing.T) { t.Parallel(); test(t, s) })
			}
		}
	}
}

// archiveBucket returns the configuration of the bucket for backups and files.
func archiveBucket(t *testing.T) objects.Config {
	endpoint := os.Getenv(s3EndpointVariable)
	if endpoint == "" {
		return objectstest.Start(t, "trellis").Config("trellis")
	}
	return objects.Config{Endpoint: endpoint, Region: cmp.Or(os.Getenv("TEST_S3_REGION"), "us-east-1"), Bucket: os.Getenv("TEST_S3_BUCKET"),
		AccessKey: os.Getenv("TEST_S3_ACCESS_KEY"), SecretKey: os.Getenv("TEST_S3_SECRET_KEY"), PathStyle: true}
}

// archivedCluster is a cluster that archives its logs every second. It has the application
// acme/sandbox.
type archivedCluster struct {
	t      *testing.T
	bucket *objects.Bucket
	store  string // value of backup-to

	env        []string   // settings of all nodes and commands
	storeEnv   []string   // settings with which commands read the store
	archiveEnv []string   // settings with which nodes write to the store
	nodeEnv    [][]string // settings of each node
	dirs       []string
	nodes      []*process
}

// startArchivedCluster starts a cluster and waits until all its partitions are being archived.
func startArchivedCluster(t *testing.T, setup archiveSetup, env ...string) *archivedCluster {
	t.Helper()
	return startArchivedClusterIn(t, archiveBucket(t), setup, env...)
}

// s3Settings returns the variables with the given prefix that select the store of cfg.
func s3Settings(prefix string, cfg objects.Config) []string {
	return []string{prefix + "ENDPOINT=" + cfg.Endpoint, prefix + "REGION=" + cfg.Region, prefix + "PATH_STYLE=true",
		prefix + "ACCESS_KEY=" + cfg.AccessKey, prefix + "SECRET_KEY=" + cfg.SecretKey}
}

// startArchivedClusterIn is like startArchivedCluster, but uses the given bucket.
func startArchivedClusterIn(t *testing.T, cfg objects.Config, setup archiveSetup, env ...string) *archivedCluster {
	t.Helper()
	bucket, err := objects.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(bucket.Close)
	c := &archivedCluster{t: t, bucket: bucket, store: filepath.Join(t.TempDir(), "store"), nodeEnv: make([][]string, setup.nodes)}
	c.env = slices.Concat(s3Settings("TRELLIS_ASSET_S3_", cfg), env, []string{"TRELLIS_ASSET_S3_BUCKET=" + cfg.Bucket, "TRELLIS_CACHE_MB=16"})
	if setup.s3 {
		c.store, c.storeEnv = "s3://"+cfg.Bucket+"/test-"+rand.Text(), s3Settings("TRELLIS_BACKUP_S3_", cfg)
	}
	c.archiveEnv = append([]string{"TRELLIS_BACKUP_TO=" + c.store, "TRELLIS_BACKUP_LOG_EVERY=1s"}, c.storeEnv...)
	var gossip []string
	for range setup.nodes {
		c.dirs, gossip = append(c.dirs, filepath.Join(t.TempDir(), "data")), append(gossip, nodetest.FreeAddr(t))
	}
	if setup.nodes > 1 { // A single node needs no cluster secret.
		c.env = append(c.env, "TRELLIS_CLUSTER_SECRET="+testSecret)
		for i := range c.nodeEnv {
			c.nodeEnv[i] = []string{fmt.Sprintf("TRELLIS_NODE_ID=n%d", i+1), "TRELLIS_CLUSTER_ADDR=" + nodetest.FreeAddr(t), "TRELLIS_GOSSIP_ADDR=" + gossip[i],
				"TRELLIS_JOIN=" + strings.Join(gossip, ","), fmt.Sprintf("TRELLIS_BOOTSTRAP_EXPECT=%d", setup.nodes)}
		}
	}
	c.start(c.archiveEnv...)
	c.awaitTimelines(archivedPartitions + 1)
	c.nodes[0].superuserCall("POST", "/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}`)
	return c
}

// archivedPartitions is the number of application partitions of an archivedCluster.
const archivedPartitions = 2

// start starts all nodes with additional settings, and waits until they serve requests.
func (c *archivedCluster) start(env ...string) {
	c.t.Helper()
	c.nodes = nil
	for i, dir := range c.dirs {
		partitions := []string{fmt.Sprintf("TRELLIS_PARTITIONS=%d", archivedPartitions)}
		c.nodes = append(c.nodes, c.startNode(dir, slices.Concat(partitions, c.nodeEnv[i], env)...))
	}
	for _, p := range c.nodes {
		p.awaitServing()
	}
}

// startNode starts a node with the cluster's settings.
func (c *archivedCluster) startNode(dir string, env ...string) *process {
	return startProcess(c.t, dir, slices.Concat(c.env, env)...)
}

// stop sends a signal to all nodes and waits until they have exited.
func (c *archivedCluster) stop(sig syscall.Signal) {
	var wg sync.WaitGroup
	for _, p := range c.nodes {
		wg.Go(func() {
			if err := p.stop(sig); err != nil && sig != syscall.SIGKILL {
				c.t.Errorf("stop %s: %v", p.url, err)
			}
		})
	}
	wg.Wait()
}

// run runs a command with the settings of the store, and returns its standard output.
func (c *archivedCluster) run(args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(binary, args...)
	cmd.Env, cmd.Stderr = slices.Concat(os.Environ(), c.env, c.storeEnv, []string{"TRELLIS_SUPERUSER_PASSWORD=" + testPassword}), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s%s", args, err, out, &stderr)
	}
	return string(out), err
}

func (c *archivedCluster) mustRun(args ...string) string {
	c.t.Helper()
	out, err := c.run(args...)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

// restore restores the store to a new data directory, checks it, and starts a node on it.
func (c *archivedCluster) restore(args ...string) *process {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), "restored")
	c.mustRun(append([]string{"restore", "--from", c.store, "--data-dir", dir}, args...)...)
	c.mustRun("check", "--data-dir", dir)
	var env []string
	if len(c.dirs) > 1 { // A node with a cluster secret would listen on the default ports.
		env = []string{"TRELLIS_CLUSTER_ADDR=" + nodetest.FreeAddr(c.t), "TRELLIS_GOSSIP_ADDR=" + nodetest.FreeAddr(c.t)}
	}
	p := c.startNode(dir, env...)
	p.awaitServing()
	return p
}

// keys returns the names of the objects in the bucket that start with prefix.
func (c *archivedCluster) keys(prefix string) (keys []string) {
	c.t.Helper()
	for after := ""; ; after = keys[len(keys)-1] {
		list, err := c.bucket.List(c.t.Context(), prefix, after, 1000)
		if err != nil {
			c.t.Fatal(err)
		}
		for _, object := range list {
			keys = append(keys, object.Key)
		}
		if len(list) < 1000 {
			return keys
		}
	}
}

// awaitTimelines waits until the store contains at least n timelines.
func (c *archivedCluster) awaitTimelines(n int) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("the store has %d timelines", n), func() bool {
		// Ignore the error, because the pattern is valid.
		names, _ := fs.Glob(os.DirFS(c.store), "log-*/*/*/timeline.json")
		if strings.HasPrefix(c.store, "s3://") {
			names = slices.DeleteFunc(c.keys(path.Base(c.store)+"/"), func(key string) bool { return path.Base(key) != "timeline.json" })
		}
		return len(names) >= n
	}, c.nodes[0].out)
}

// awaitArchived waits until the archive contains the named entity of the collection "notes", and
// therefore all earlier writes to the application.
func (c *archivedCluster) awaitArchived(name string) {
	c.t.Helper()
	var last struct{ Err error }
	waittest.Until(c.t, name+" is archived", func() bool {
		var out string
		out, last.Err = c.run("export", "--from", c.store, "--at", currentTime(), "--org", "acme", "--app", "sandbox", "--collection", "notes", "-o", "-")
		if last.Err == nil && strings.Contains(out, fmt.Sprintf(`"name":%q`, name)) {
			return true
		}
		time.Sleep(300 * time.Millisecond) // Leave CPU time for the nodes, because each export replays the log.
		return false
	}, &last)
}

func currentTime() string { return time.Now().UTC().Format(time.RFC3339Nano) }

// superuserCall sends a request as the superuser and returns the response body. It fails the test
// unless the request succeeds. Additional headers are pairs of names and values.
func (p *process) superuserCall(method, target, body string, header ...string) []byte {
	p.t.Helper()
	req, err := http.NewRequest(method, p.url+target, strings.NewReader(body))
	if err != nil {
		p.t.Fatal(err)
	}
	req.SetBasicAuth("superuser", testPassword)
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode/100 != 2 {
		p.t.Fatalf("%s %s: status %d, error %v: %.500s", method, target, res.StatusCode, err, text)
	}
	return text
}

// sandboxEntities returns the JSON of the entities at a path of acme/sandbox, by name.
func (p *process) sandboxEntities(target string) map[string]string {
	p.t.Helper()
	var page struct{ Entities []map[string]any }
	if err := json.Unmarshal(p.superuserCall("GET", "/acme/sandbox/"+target+"?limit=1000", ""), &page); err != nil {
		p.t.Fatal(err)
	}
	all := map[string]string{}
	for _, e := range page.Entities {
		delete(e, "metadata") // It lists the entity's connections, which are compared separately.
		text, err := json.Marshal(e)
		if err != nil {
			p.t.Fatal(err)
		}
		all[fmt.Sprint(e["name"])] = string(text)
	}
	return all
}

func (p *process) putNote(name string) {
	p.t.Helper()
	p.superuserCall("PUT", "/acme/sandbox/notes/"+name, `{}`)
}

const archivedOrders = 4

func orderPath(n int) string { return fmt.Sprintf("/acme/sandbox/orders/order%d", n) }

// orderFile returns the file of the n'th order, which spans several chunks.
func orderFile(n int) []byte { return fakeJPEG(byte(n), 150_000+n) }

// createOrders creates orders that have a file and connections in both directions.
func (p *process) createOrders() {
	p.t.Helper()
	p.superuserCall("PUT", "/acme/sandbox/customers/ann", `{"city":"Oslo"}`)
	p.superuserCall("PUT", "/acme/sandbox/products/lamp", `{"price":30}`)
	for n := range archivedOrders {
		p.superuserCall("PUT", orderPath(n), fmt.Sprintf(`{"quantity":%d}`, n))
		p.superuserCall("PUT", orderPath(n), string(orderFile(n)), "Content-Type", "image/jpeg")
		p.superuserCall("POST", orderPath(n)+"/includes/products/lamp", "")
		p.superuserCall("POST", fmt.Sprintf("/acme/sandbox/customers/ann/placed/orders/order%d", n), "")
	}
}

// checkOrders verifies the files and connections that createOrders created.
func (p *process) checkOrders() {
	p.t.Helper()
	for n := range archivedOrders {
		if got := p.superuserCall("GET", orderPath(n), "", "Accept", "image/jpeg"); !bytes.Equal(got, orderFile(n)) {
			p.t.Errorf("file of order %d differs from the upload (got %d bytes)", n, len(got))
		}
	}
	for _, target := range []string{"customers/ann/placed", "products/lamp/connecting/includes"} {
		if got := p.sandboxEntities(target); len(got) != archivedOrders {
			p.t.Errorf("%s has %d orders, want %d", target, len(got), archivedOrders)
		}
	}
}

// tombstones returns the names of the tombstones that the node's cluster has written.
func (c *archivedCluster) tombstones(p *process) []string {
	c.t.Helper()
	var v struct{ Data struct{ Cluster string } }
	if err := json.Unmarshal(p.superuserCall("GET", "/system/cluster", ""), &v); err != nil {
		c.t.Fatal(err)
	}
	return c.keys("deleted/" + v.Data.Cluster + "/")
}

// TestClearIsUndoneFromTheArchive clears a collection, keeps writing, and imports an export of the
// time before the mistake. The data must return and outlive the tombstones of its old objects, and
// the later writes must be unchanged.
func TestClearIsUndoneFromTheArchive(t *testing.T) {
	if testing.Short() {
		t.Skip("restores backups and restarts the server")
	}
	forEachSetup(t, []archiveSetup{{1, true}, {3, false}}, func(t *testing.T, setup archiveSetup) {
		// By default, each setup stores files in the same kind of place as its archive.
		if !setup.s3 || os.Getenv(allStoresVariable) != "" {
			t.Run("files=cluster", func(t *testing.T) { testUndoClear(t, setup, "cluster") })
		}
		if setup.s3 || os.Getenv(allStoresVariable) != "" {
			t.Run("files=s3", func(t *testing.T) { testUndoClear(t, setup, "s3") })
		}
	})
}

func testUndoClear(t *testing.T, setup archiveSetup, assetStore string) {
	// With such a short asset-keep, only the age of the oldest backup protects deleted objects.
	c := startArchivedCluster(t, setup, "TRELLIS_ASSET_STORE="+assetStore, "TRELLIS_ASSET_KEEP=1s")
	p := c.nodes[0]
	waittest.Until(t, "the first backup is complete", func() bool {
		out, err := c.run("backup", "list", "--from", c.store)
		return err == nil && strings.Contains(out, ".tar")
	}, p.out)
	time.Sleep(time.Second) // An object store reports the age of a tombstone in whole seconds.
	p.createOrders()
	want := map[string]map[string]string{"orders": p.sandboxEntities("orders")}
	before := currentTime()

	p.superuserCall("POST", "/acme/sandbox/orders/_clear", "")
	waittest.Until(t, "the orders are deleted", func() bool { return len(p.sandboxEntities("orders")) == 0 })
	if assetStore == "s3" {
		waittest.Until(t, "all files have tombstones", func() bool { return len(c.tombstones(p)) == archivedOrders }, p.out)
	}
	p.superuserCall("PUT", "/acme/sandbox/orders/later", `{"quantity":9}`)
	p.superuserCall("PUT", "/acme/sandbox/customers/ann", `{"city":"Bergen"}`)
	p.superuserCall("PUT", "/acme/sandbox/products/lamp", `{"price":35}`)
	p.putNote("later")
	maps.Copy(want["orders"], p.sandboxEntities("orders"))
	for _, collection := range []string{"customers", "products", "notes"} {
		want[collection] = p.sandboxEntities(collection)
	}
	c.awaitArchived("later")

	file := filepath.Join(t.TempDir(), "orders.ndjson")
	c.mustRun("export", "--from", c.store, "--at", before, "--org", "acme", "--app", "sandbox", "--collection", "orders", "--connections", "-o", file)
	c.mustRun("import", "--url", p.url, "--org", "acme", "--app", "sandbox", file)
	check := func() {
		t.Helper()
		p := c.nodes[len(c.nodes)-1]
		p.checkOrders()
		for collection, entities := range want {
			if got := p.sandboxEntities(collection); !maps.Equal(got, entities) {
				t.Errorf("%s:\ngot  %v\nwant %v", collection, got, entities)
			}
		}
	}
	check()
	if assetStore == "s3" {
		c.stop(syscall.SIGTERM)
		c.start() // Without backups, the tombstones expire after asset-keep.
		waittest.Until(t, "the tombstones have expired", func() bool { return len(c.tombstones(c.nodes[0])) == 0 }, c.nodes[0].out)
		check()
	}
}

// outwardEffects counts the webhooks and emails that nodes send.
type outwardEffects struct {
	url      string // URL for webhooks
	env      []string
	spool    string
	webhooks atomic.Int64
}

func startOutwardEffects(t *testing.T) *outwardEffects {
	e := &outwardEffects{spool: t.TempDir()}
	receiver := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		if body, err := io.ReadAll(req.Body); err == nil && bytes.Contains(body, []byte("after-restore")) {
			e.webhooks.Add(1)
		}
	}))
	t.Cleanup(receiver.Close)
	trusted := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(trusted, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: receiver.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	e.url, e.env = receiver.URL, []string{"TRELLIS_PUSH_CA_FILE=" + trusted, "TRELLIS_PUSH_WEBHOOK_ALLOW_PRIVATE=true", "TRELLIS_PUBLIC_REGISTRATION=true",
		"TRELLIS_MAIL_SPOOL=" + e.spool, "TRELLIS_MAIL_FROM=noreply@example.org", "TRELLIS_BASE_URL=http://localhost:8080", "TRELLIS_NEW_APPLICATIONS=open",
		"TRELLIS_ADMIN_PASSWORD_MIN_LENGTH=4"}
	return e
}

// emails returns the number of emails to the application user bea.
func (e *outwardEffects) emails() (n int) {
	files, _ := filepath.Glob(filepath.Join(e.spool, "*")) // The pattern is valid.
	for _, name := range files {
		if text, err := os.ReadFile(name); err == nil && bytes.Contains(text, []byte("bea@example.org")) {
			n++
		}
	}
	return n
}

// TestLostClusterIsRestoredPaused kills all nodes during writes and restores the store. The result
// must contain a prefix of the writes, and must have no outward effects until it is resumed.
func TestLostClusterIsRestoredPaused(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	forEachSetup(t, []archiveSetup{{1, false}, {3, true}}, func(t *testing.T, setup archiveSetup) {
		effects := startOutwardEffects(t)
		// Without the pause, the restored node would delete objects immediately.
		c := startArchivedCluster(t, setup, append(effects.env, "TRELLIS_ASSET_STORE=s3", "TRELLIS_ASSET_KEEP=0s")...)
		p := c.nodes[0]
		p.createOrders()
		p.superuserCall("POST", "/acme/sandbox/users", `{"username":"bea","email":"bea@example.org"}`)
		p.superuserCall("PUT", "/acme/sandbox/alerts/first", `{}`)
		p.superuserCall("POST", "/management/orgs/acme/apps/sandbox/webhooks", fmt.Sprintf(`{"url":%q,"collection":"alerts"}`, effects.url))
		acknowledged := c.killDuringWrites()

		r := c.restore()
		var clock struct{ Entities []struct{ Ticks int } }
		if err := json.Unmarshal(r.superuserCall("GET", "/acme/sandbox/clocks/main", ""), &clock); err != nil {
			t.Fatal(err)
		}
		ticks := clock.Entities[0].Ticks
		if ticks < 1 || ticks > len(acknowledged)+1 {
			t.Fatalf("restored %d writes, want 1 to %d", ticks, len(acknowledged)+1)
		}
		// The span depends on the machine's load, so the test only logs it.
		t.Logf("lost the writes of %s", acknowledged[len(acknowledged)-1].Sub(acknowledged[min(ticks, len(acknowledged))-1]))
		r.checkOrders()

		var app struct{ Application string }
		if err := json.Unmarshal(r.superuserCall("GET", "/acme/sandbox/orders", ""), &app); err != nil {
			t.Fatal(err)
		}
		prefix := app.Application + "/"
		files := c.keys(prefix)
		if len(files) != archivedOrders {
			t.Fatalf("got the objects %v, want %d", files, archivedOrders)
		}
		for n := range archivedOrders {
			r.superuserCall("DELETE", orderPath(n), "")
		}
		r.superuserCall("PUT", "/acme/sandbox/alerts/after-restore", `{}`)
		r.superuserCall("POST", "/acme/sandbox/users/resetpw", `{"email":"bea@example.org"}`, "Content-Type", "application/json")
		time.Sleep(2 * time.Second) // Give a node that ignores the pause time to act.
		if got := c.keys(prefix); !slices.Equal(got, files) || effects.webhooks.Load() > 0 || effects.emails() > 0 {
			t.Fatalf("paused cluster sent %d webhooks and %d emails, and kept %d of %d objects", effects.webhooks.Load(), effects.emails(), len(got), len(files))
		}

		// The same requests must take effect after the pause, or their absence would prove nothing.
		c.mustRun("cluster", "resume", "--url", r.url)
		waittest.Until(t, "the webhook is sent", func() bool { return effects.webhooks.Load() > 0 }, r.out)
		waittest.Until(t, "the email is sent", func() bool { return effects.emails() > 0 }, r.out)
		waittest.Until(t, "the objects are deleted", func() bool { return len(c.keys(prefix)) == 0 }, r.out)
	})
}

// killDuringWrites increments a counter until some increments are archived, and then kills all
// nodes. It returns the time at which each increment was acknowledged.
func (c *archivedCluster) killDuringWrites() (acknowledged []time.Time) {
	c.t.Helper()
	p := c.nodes[0]
	p.superuserCall("PUT", "/acme/sandbox/clocks/main", `{"ticks":1}`)
	acknowledged = []time.Time{time.Now()}
	p.putNote("started")
	var killing atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer c.stop(syscall.SIGKILL)
	writer.Go(func() {
		for {
			status, _, _, err := call(http.DefaultClient, "PUT", p.url+"/acme/sandbox/clocks/main", fmt.Sprintf(`{"ticks":%d}`, len(acknowledged)+1))
			if err != nil || status == http.StatusServiceUnavailable && killing.Load() {
				return // The node or its peers were killed.
			}
			if status != http.StatusOK {
				c.t.Errorf("write returned status %d", status)
				return
			}
			acknowledged = append(acknowledged, time.Now())
			time.Sleep(20 * time.Millisecond)
		}
	})
	c.awaitArchived("started")
	killing.Store(true)
	c.stop(syscall.SIGKILL)
	writer.Wait()
	return acknowledged
}

// TestRolledBackNodeKeepsBothHistories replaces a node's data directory with an older copy, so that
// the node reuses log indexes. Each history must be restorable by its time.
func TestRolledBackNodeKeepsBothHistories(t *testing.T) {
	if testing.Short() {
		t.Skip("restores backups and restarts the server")
	}
	forEachSetup(t, []archiveSetup{{1, false}}, func(t *testing.T, setup archiveSetup) {
		c := startArchivedCluster(t, setup)
		c.nodes[0].putNote("shared")
		c.stop(syscall.SIGTERM)
		volumeSnapshot := filepath.Join(t.TempDir(), "copy")
		if err := os.CopyFS(volumeSnapshot, os.DirFS(c.dirs[0])); err != nil {
			t.Fatal(err)
		}

		c.start(c.archiveEnv...)
		c.nodes[0].putNote("first1")
		first := currentTime()
		c.nodes[0].putNote("first2")
		c.stop(syscall.SIGTERM) // A single node archives its remaining entries before it exits.

		c.dirs[0] = volumeSnapshot
		c.start(c.archiveEnv...)
		// Write more entries than the first history has, so that only their contents differ.
		second := []string{"shared"}
		for n := range 20 {
			second = append(second, fmt.Sprint("second", n))
			c.nodes[0].putNote(second[n+1])
		}
		c.awaitArchived("second19")
		afterSecond := currentTime()
		c.nodes[0].putNote("last")
		c.awaitArchived("last")
		c.stop(syscall.SIGKILL)

		for _, tc := range []struct{ args, want []string }{
			{[]string{"--at", first}, []string{"shared", "first1"}},
			{[]string{"--at", afterSecond}, second},
			{nil, append(slices.Clone(second), "last")},
		} {
			got := slices.Sorted(maps.Keys(c.restore(tc.args...).sandboxEntities("notes")))
			if slices.Sort(tc.want); !slices.Equal(got, tc.want) {
				t.Errorf("restore %v: got the notes %v, want %v", tc.args, got, tc.want)
			}
		}
	})
}
