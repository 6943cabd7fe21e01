package history

import (
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/fake"
)

// serve starts a fake server with several listeners, which act as nodes that are always consistent.
func serve(t *testing.T, dir string, fault fake.Fault, nodes int) (addrs []string, stop func()) {
	t.Helper()
	s, err := fake.Open(dir, fault)
	if err != nil {
		t.Fatal(err)
	}
	for range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go s.Serve(l)
		addrs = append(addrs, l.Addr().String())
	}
	return addrs, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// config returns a configuration with a fixed number of operations, so that test results do not
// depend on the speed of the machine.
func config(addrs []string, clients, operations int) Config {
	c := DefaultConfig()
	c.Apps = []client.Target{{Org: "o", App: "a", Token: "t"}, {Org: "o", App: "b", Token: "t"}}
	c.Nodes, c.Collection, c.Clients, c.Operations, c.Seed = addrs, "things", clients, operations, 1
	c.HotKeys, c.PerKey, c.Page = 4, 120, 3
	c.AttemptTimeout, c.OperationTimeout = 20*time.Second, time.Minute
	return c
}

func record(t *testing.T, c Config) *Recorder {
	t.Helper()
	r, err := NewRecorder(c)
	if err != nil {
		t.Fatal(err)
	}
	r.Run(t.Context())
	return r
}

// verify runs Recorder.Verify for each application, reading from the first node.
func verify(t *testing.T, r *Recorder) {
	t.Helper()
	for app := range r.cfg.Apps {
		if _, err := r.Verify(app, 0); err != nil {
			t.Fatal(err)
		}
	}
}

// allViolations returns every violation found in a history.
func allViolations(t *testing.T, h *History) []string {
	t.Helper()
	v, err := h.Check(time.Minute, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if len(v.TimedOut) > 0 {
		t.Errorf("checker timed out on %v", v.TimedOut)
	}
	all := append(slices.Clone(h.Violations), h.CheckStale()...)
	for _, key := range v.Illegal {
		all = append(all, "not linearizable: "+key)
	}
	return all
}

func TestCorrectServerPasses(t *testing.T) {
	for _, fault := range []fake.Fault{fake.None, fake.DropResponses} {
		t.Run(string(fault), func(t *testing.T) {
			addrs, stop := serve(t, "", fault, 3)
			defer stop()
			r := record(t, config(addrs, 6, 150))
			verify(t, r)
			var listings []Listing
			for node := range addrs {
				l, err := r.Verify(0, node)
				if err != nil {
					t.Fatal(err)
				}
				listings = append(listings, l)
			}
			h := r.History()
			for _, violations := range allViolations(t, h) {
				t.Error(violations)
			}
			for _, l := range listings[1:] {
				for _, d := range Differences(listings[0], l) {
					t.Error(d)
				}
			}
			if n := h.Counts; n.Operations < 500 || n.Stale == 0 || n.Rejected == 0 || (n.Retried > 0) != (fault == fake.DropResponses) || n.Unknown > 0 && fault == fake.None || len(h.Acks) == 0 {
				t.Errorf("%+v, %d acknowledged", n, len(h.Acks))
			}
		})
	}
}

func TestViolationsAreDetected(t *testing.T) {
	for fault, want := range map[fake.Fault]string{
		fake.StaleReads:        "not linearizable",
		fake.DropWrites:        "not linearizable",
		fake.IgnoreIdempotency: "not linearizable",
		fake.DuplicateNames:    "not linearizable",
		fake.WrongEntity:       "response contains entity",
		fake.UnderstateAge:     "a later write was acknowledged",
		fake.SkipEntities:      "not linearizable",
		fake.RepeatEntities:    "twice",
	} {
		t.Run(string(fault), func(t *testing.T) {
			addrs, stop := serve(t, "", fault, 1)
			defer stop()
			c := config(addrs, 1, 400) // Use a single client, so that the test sends the same requests in every run.
			switch fault {
			case fake.UnderstateAge:
				c.HotKeys, c.Mix = 1, Mix{Update: 1, Stale: 1}
				c.Operations = 60
			case fake.SkipEntities:
				c.HotKeys = 60 // Use enough keys to fill several pages.
			}
			r := record(t, c)
			if fault == fake.UnderstateAge {
				backdateWrites(r)
			}
			verify(t, r)
			h := r.History()
			if all := allViolations(t, h); !slices.ContainsFunc(all, func(s string) bool { return strings.Contains(s, want) }) {
				t.Errorf("want %q, got %q", want, all)
			}
		})
	}
}

func TestBatchCreatesAreCheckedPerKey(t *testing.T) {
	for fault, want := range map[fake.Fault]string{fake.None: "", fake.DuplicateNames: "not linearizable"} {
		addrs, stop := serve(t, "", fault, 1)
		c := config(addrs, 3, 60)
		c.Mix = Mix{Batch: 3, Read: 1, Delete: 1}
		r := record(t, c)
		verify(t, r)
		stop()
		all := allViolations(t, r.History())
		if want == "" && len(all) > 0 || want != "" && !slices.ContainsFunc(all, func(s string) bool { return strings.Contains(s, want) }) {
			t.Errorf("%s: want %q, got %q", fault, want, all)
		}
		if n := r.History().Counts; fault == fake.None && (n.Rejected == 0 || n.Unknown > 0) {
			t.Errorf("%+v", n)
		}
	}
}

// backdateWrites moves the writes of a history into the past by more than ageTolerance, so that the
// test does not need to sleep.
func backdateWrites(r *Recorder) {
	for i := range r.history.Ops {
		r.history.Ops[i].Call -= time.Second
		r.history.Ops[i].Return -= time.Second
	}
	for i := range r.history.Stale {
		r.history.Stale[i].Return += time.Second
	}
}

func TestLostWritesAreDetected(t *testing.T) {
	for fault, want := range map[fake.Fault]string{fake.None: "", fake.LoseWrites: "not linearizable", fake.PartialUpdates: "is inconsistent"} {
		t.Run(string(fault), func(t *testing.T) {
			dir := t.TempDir()
			addrs, stop := serve(t, dir, fault, 1)
			c := config(addrs, 1, 500)
			c.HotKeys = 400 // Use many keys, so that later writes rarely hide a lost write by overwriting it.
			r := record(t, c)
			stop()
			addrs, stop = serve(t, dir, fake.None, 1)
			defer stop()
			r.cfg.Nodes = addrs
			verify(t, r)
			all := allViolations(t, r.History())
			if want == "" && len(all) > 0 || want != "" && !slices.ContainsFunc(all, func(s string) bool { return strings.Contains(s, want) }) {
				t.Errorf("want %q, got %q", want, all)
			}
		})
	}
}

func TestClientsFailOverAndReturn(t *testing.T) {
	addrs, stop := serve(t, "", fake.None, 2)
	defer stop()
	dead, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	deadAddr := dead.Addr().String()
	if err := dead.Close(); err != nil {
		t.Fatal(err)
	}
	r := record(t, config([]string{deadAddr, addrs[0], addrs[1]}, 3, 40))
	h := r.History()
	for _, violations := range allViolations(t, h) {
		t.Error(violations)
	}
	for _, o := range h.Ops {
		if o.Node == 0 || o.Outcome == Unknown {
			t.Fatalf("%s at node %d", o, o.Node)
		}
	}
}

func TestDifferingNodesAreDetected(t *testing.T) {
	a := Listing{{UUID: "1", Name: "x", Value: 1}, {UUID: "2", Name: "y", Value: 2}}
	if d := Differences(a, slices.Clone(a)); len(d) > 0 {
		t.Error(d)
	}
	for _, b := range []Listing{a[:1], {a[1], a[0]}, {a[0], {UUID: "2", Name: "y", Value: 3}}} {
		if len(Differences(a, b)) == 0 {
			t.Errorf("%v and %v are the same", a, b)
		}
	}
}

func TestOnlyKeysWithUnknownWritesMayChangeLater(t *testing.T) {
	h := History{Ops: []Op{
		{Key: keyName(0, "x"), Kind: Update, Outcome: Unknown},
		{Key: keyName(0, "y"), Kind: Update},
		{Key: keyName(1, "y"), Kind: Update, Outcome: Unknown},
	}}
	l := Listing{{UUID: "1", Name: "x", Value: 1}, {UUID: "2", Name: "y", Value: 2}}
	if got := h.Settled(0, l); !slices.Equal(got, l[1:]) {
		t.Errorf("got %v, want %v", got, l[1:])
	}
}

func TestRecorderRejectsInvalidConfig(t *testing.T) {
	good := config([]string{"a:1"}, 1, 1)
	for _, change := range []func(*Config){
		func(c *Config) { c.Apps = nil },
		func(c *Config) { c.Nodes = nil },
		func(c *Config) { c.Collection = "" },
		func(c *Config) { c.Clients = 0 },
		func(c *Config) { c.Mix = Mix{} },
		func(c *Config) { c.Mix.Read = -1 },
		func(c *Config) { c.HotKeys = 0 },
		func(c *Config) { c.OperationTimeout = 0 },
	} {
		c := good
		change(&c)
		if _, err := NewRecorder(c); err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
	if _, err := NewRecorder(good); err != nil {
		t.Error(err)
	}
}
