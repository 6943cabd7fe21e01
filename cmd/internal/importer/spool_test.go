package importer_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// TestSpoolPreservesListOrder verifies that entities are returned by collection, oldest first, and
// that edges are returned in reverse order. Each line must keep its source location, and the spool
// must be readable more than once.
func TestSpoolPreservesListOrder(t *testing.T) {
	s, err := importer.NewSpool()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const entities, edges = 50, 10_000
	add := func(at importer.Location, l *transfer.Line) {
		t.Helper()
		if err := s.Add(at, l); err != nil {
			t.Fatal(err)
		}
	}
	for i := range entities {
		e := &transfer.Entity{Collection: []string{"b", "a"}[i%2], ID: importer.EntityID("x", "y", fmt.Sprint(i)), Created: int64(1000 - i), JSON: []byte(`{}`)}
		add(importer.Location{File: "f", Name: fmt.Sprint(i)}, &transfer.Line{Kind: transfer.KindEntity, Entity: e})
	}
	lost := &transfer.Entity{ID: entity.NewID(), Permissions: []string{"get:/x"}}
	add(importer.Location{File: "g"}, &transfer.Line{Kind: transfer.KindExtras, Entity: lost})
	end := transfer.EdgeEnd{ID: entity.NewID()}
	for i := range edges {
		add(importer.Location{File: "h", Line: uint64(i + 1)}, &transfer.Line{Kind: transfer.KindEdge, Edges: []transfer.Edge{{Source: end, Target: end, Verb: fmt.Sprint("v", i)}}})
	}
	for range 2 {
		var names []string
		err := s.Lines(transfer.Entities, func(at importer.Location, _ []byte) error {
			names = append(names, at.Name)
			return nil
		})
		if err != nil || len(names) != entities || strings.Join(names[:3], " ") != "48 46 44" || names[entities-1] != "1" {
			t.Errorf("entities: %v %v", err, names)
		}
		next := edges
		err = s.Lines(transfer.Edges, func(at importer.Location, line []byte) error {
			var edge struct{ Verb string }
			if err := json.Unmarshal(line, &edge); err != nil || at.String() != fmt.Sprintf("h line %d", next) || edge.Verb != fmt.Sprint("v", next-1) {
				return fmt.Errorf("%s: %s, want line %d: %w", at, line, next, err)
			}
			next--
			return nil
		})
		if err != nil || next != 0 {
			t.Errorf("edges: %v, %d left", err, next)
		}
	}
	if r := s.Rejections(); len(r) == 0 || !strings.Contains(r[0].Location.String(), lost.ID.String()) {
		t.Errorf("permissions without their entity: %v", r)
	}
	stop := errors.New("stop")
	s.OnProgress = func(uint64) error { return stop }
	if err := s.Add(importer.Location{}, &transfer.Line{Kind: transfer.KindBlank}); !errors.Is(err, stop) {
		t.Errorf("error from the progress callback: %v", err)
	}
}
