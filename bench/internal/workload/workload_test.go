package workload

import (
	"encoding/json"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/fake"
)

// serve runs a fake server in this process.
func serve(t *testing.T, fault fake.Fault) client.Application {
	t.Helper()
	s, err := fake.Open("", fault)
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	addr := l.Addr().String()
	return client.Application{Target: client.Target{Addr: addr, Org: "o", App: "a", Token: "t"}, Nodes: []string{addr}}
}

func prepare(t *testing.T, target client.Application, entities int) *Set {
	t.Helper()
	s, err := Prepare(t.Context(), target, Config{Seed: 1, Entities: entities, PageSize: 30})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestPrepareReusesExistingEntities(t *testing.T) {
	target := serve(t, fake.None)
	first := prepare(t, target, 1234)
	second := prepare(t, target, 1234)
	for n := range first.ids {
		if string(first.ids[n]) != string(second.ids[n]) {
			t.Fatalf("entity %d is %s and %s", n, first.ids[n], second.ids[n])
		}
	}
	prepare(t, target, 1500) // Enlarging the data set with the same seed must keep the existing entities.
	c := client.NewConn(target.Addr, time.Minute)
	defer c.Close()
	counts, err := target.Counts(c)
	if err != nil || counts[readCollection] != 1500 {
		t.Errorf("%d entities, %v; want 1500", counts[readCollection], err)
	}
}

func TestEveryWorkloadSucceeds(t *testing.T) {
	s := prepare(t, serve(t, fake.None), 100)
	for _, kind := range append(Kinds(), ClusterKinds()...) {
		w := s.Worker("", kind, 3)
		for i := range 50 {
			if o := w.Do(); o.Class() != "" {
				t.Fatalf("%s, operation %d: %s %v", kind, i, o.Class(), o.Err)
			}
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	}
}

func TestWorkersCreateUnderDifferentNames(t *testing.T) {
	target := serve(t, fake.None)
	s := prepare(t, target, 10)
	for i := range 4 {
		w := s.Worker("", Create, i)
		for range 25 {
			if o := w.Do(); o.Class() != "" {
				t.Fatalf("%s %v", o.Class(), o.Err)
			}
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
	}
	c := client.NewConn(target.Addr, time.Minute)
	defer c.Close()
	if counts, err := target.Counts(c); err != nil || counts[createCollection] != 100 {
		t.Errorf("%d created, %v; want 100", counts[createCollection], err)
	}
}

func TestListRestartsAfterLastPage(t *testing.T) {
	s := prepare(t, serve(t, fake.None), 100)
	made := s.Worker("", List, 0)
	w := made.(*queryWorker)
	var cursors []string
	for range 8 {
		if o := w.Do(); o.Class() != "" {
			t.Fatalf("%s %v", o.Class(), o.Err)
		}
		cursors = append(cursors, string(w.cursor))
	}
	if cursors[3] != "" || cursors[0] == "" || cursors[4] != cursors[0] {
		t.Errorf("cursors %q, want four pages and then the first again", cursors)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestWrongResponseCountsAsError(t *testing.T) {
	s := prepare(t, serve(t, fake.WrongEntity), 100)
	w := s.Worker("", GetID, 0)
	classes := make(map[string]int)
	for range 100 {
		classes[w.Do().Class()]++
	}
	if classes["wrong response"] != 2 {
		t.Errorf("%v, want two wrong responses", classes)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestWorkerUsesGivenNode(t *testing.T) {
	here, there := serve(t, fake.None), serve(t, fake.None)
	s := prepare(t, here, 10)
	w := s.Worker(there.Addr, Create, 0)
	if o := w.Do(); o.Class() != "" {
		t.Fatalf("%s %v", o.Class(), o.Err)
	}
	for addr, want := range map[string]int{here.Addr: 0, there.Addr: 1} {
		c := client.NewConn(addr, time.Minute)
		if counts, err := here.At(addr).Counts(c); err != nil || counts[createCollection] != want {
			t.Errorf("%d created, %v; want %d", counts[createCollection], err, want)
		}
		c.Close()
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestStaleReadRequiresStalenessHeader(t *testing.T) {
	s := prepare(t, serve(t, fake.NoStaleReads), 10)
	w := s.Worker("", GetIDStale, 0)
	if o := w.Do(); o.Class() != "wrong response" {
		t.Errorf("class %q, %v", o.Class(), o.Err)
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestUnknownEntityIsCountedByStatus(t *testing.T) {
	s := prepare(t, serve(t, fake.None), 10)
	for n := range s.ids {
		s.ids[n] = []byte(strings.Repeat("0", idBytes))
	}
	w := s.Worker("", GetID, 0)
	if o := w.Do(); o.Class() != "404" {
		t.Errorf("class %q", o.Class())
	}
	if err := w.Close(); err != nil {
		t.Error(err)
	}
}

func TestCheckStoredDetectsMissingEntities(t *testing.T) {
	const two = `{"entities":[{"uuid":"1"},{"uuid":"2"}]`
	for resp, good := range map[string]bool{
		two + `}`: false,
		two + `,"errors":[{"index":2,"error":"duplicate_unique_property_exists"}]}`: true,
		two + `,"errors":[{"index":2,"error":"illegal_argument"}]}`:                 false,
		`{"entities":[{"uuid":"1"},{"uuid":"2"},{"uuid":"3"}]}`:                     true,
	} {
		var page client.Page
		if err := json.Unmarshal([]byte(resp), &page); err != nil {
			t.Fatal(err)
		}
		if err := checkStored(page, 3); (err == nil) != good {
			t.Errorf("%s: %v", resp, err)
		}
	}
}

func TestParseKind(t *testing.T) {
	for _, k := range append(Kinds(), ClusterKinds()...) {
		if got, err := ParseKind(string(k)); got != k || err != nil {
			t.Errorf("%s: %s, %v", k, got, err)
		}
	}
	if _, err := ParseKind("delete"); err == nil {
		t.Error("an unknown workload was accepted")
	}
}
