package query

import (
	"context"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

// countedTurns counts what a query does with its turn.
type countedTurns struct {
	entered, yielded, left int
	refusal                error
}

func (t *countedTurns) Enter(context.Context, entity.AppID) error { t.entered++; return t.refusal }
func (t *countedTurns) Yield(context.Context, entity.AppID)       { t.yielded++ }
func (t *countedTurns) Leave(context.Context, entity.AppID)       { t.left++ }

// TestLongSearchesYield: a query has one turn, which a long one gives up now and then.
func TestLongSearchesYield(t *testing.T) {
	k := thousand(t, 3000)
	for text, least := range map[string]int{"": 0, "title = '*nothing*'": 3000/checkEvery - 1} {
		turns := &countedTurns{}
		k.w.engine.cfg.Turns = turns
		req, err := k.request(text, 10)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.w.page(req); err != nil {
			t.Fatal(err)
		}
		if turns.entered != 1 || turns.left != 1 || turns.yielded < least || least == 0 && turns.yielded > 1 {
			t.Errorf("%q: %+v, want %d at least", text, turns, least)
		}
	}
	turns := &countedTurns{refusal: errors.New("full")}
	k.w.engine.cfg.Turns = turns
	req, _ := k.request("", 10)
	if _, err := k.w.page(req); !errors.Is(err, turns.refusal) || turns.left != 0 {
		t.Errorf("refused: %v, %+v", err, turns)
	}
}
