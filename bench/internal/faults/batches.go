package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync/atomic"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// batch is the body of an atomic batch request.
type batch struct {
	Operations []operation `json:"operations"`
}

type operation struct {
	Method  string           `json:"method"`
	Path    string           `json:"path"`
	Body    map[string]int64 `json:"body,omitempty"`
	Add     map[string]int64 `json:"add,omitempty"`
	If      string           `json:"if,omitempty"`
	IfMatch string           `json:"ifMatch,omitempty"`
}

// isPreconditionFailed reports whether err is a 412 Precondition Failed response.
func isPreconditionFailed(err error) bool {
	return client.StatusOf(err) == http.StatusPreconditionFailed
}

// stockWork attempts more purchases than there are items in stock, and verifies that exactly the
// available stock is sold.
type stockWork struct {
	client.Application
	stock int
	sold  atomic.Int64
}

func (w *stockWork) prepare(ctx context.Context) error {
	q := w.Caller(0)
	if err := q.Call(ctx, "PUT", w.Path("goods", "lamp"), map[string]int{"stock": w.stock}, "stock", nil); err != nil {
		return err
	}
	return q.Close()
}

func (w *stockWork) run(ctx context.Context) error {
	return w.Each(ctx, w.stock+w.stock/10+1, func(ctx context.Context, q *client.Caller, i int) error {
		take := batch{[]operation{{Method: "PUT", Path: "/goods/lamp", Add: map[string]int64{"stock": -1}, If: "stock >= 1"}}}
		err := q.Call(ctx, "POST", w.Path("_batch"), take, fmt.Sprintf("take-%d", i), nil)
		if err == nil {
			w.sold.Add(1)
		} else if isPreconditionFailed(err) {
			err = nil
		}
		return err
	})
}

func (w *stockWork) verify(ctx context.Context) error {
	q := w.Caller(0)
	var resp struct{ Entities []struct{ Stock int64 } }
	if err := q.Call(ctx, "GET", w.Path("goods", "lamp"), nil, "", &resp); err != nil {
		return err
	}
	if len(resp.Entities) != 1 || resp.Entities[0].Stock != 0 || w.sold.Load() != int64(w.stock) {
		return fmt.Errorf("inventory mismatch: sold %d of %d items with remaining stock %+v, want all items sold", w.sold.Load(), w.stock, resp.Entities)
	}
	return q.Close()
}

// transferWork transfers amounts between accounts while concurrently checking that the total
// balance never changes.
type transferWork struct {
	client.Application
	transfers int
}

const (
	accounts       = 20
	initialBalance = 100 // starting balance of each account
)

type account struct {
	Name     string
	Balance  int64
	Metadata struct{ ETag string }
}

func accountPath(n int) string { return fmt.Sprintf("/accounts/a%d", n) }

func (w *transferWork) prepare(ctx context.Context) error {
	var opening batch
	for n := range accounts {
		opening.Operations = append(opening.Operations, operation{Method: "PUT", Path: accountPath(n), Body: map[string]int64{"balance": initialBalance}})
	}
	q := w.Caller(0)
	if err := q.Call(ctx, "POST", w.Path("_batch"), opening, "accounts", nil); err != nil {
		return err
	}
	return q.Close()
}

// run performs a mix of three operations: transfers that use atomic increments, transfers that use
// read-modify-write with ETags, and checks of the total balance.
func (w *transferWork) run(ctx context.Context) error {
	return w.Each(ctx, w.transfers, func(ctx context.Context, q *client.Caller, i int) error {
		rng := rand.New(rand.NewPCG(1, uint64(i)))
		from := rng.IntN(accounts)
		to, amount := (from+1+rng.IntN(accounts-1))%accounts, 1+rng.Int64N(initialBalance/2)
		switch i % 8 {
		case 0:
			return w.checkTotal(ctx, q)
		case 1, 2:
			return w.transferWithETags(ctx, q, i, from, to, amount)
		}
		err := q.Call(ctx, "POST", w.Path("_batch"), batch{[]operation{
			{Method: "PUT", Path: accountPath(from), Add: map[string]int64{"balance": -amount}, If: fmt.Sprintf("balance >= %d", amount)},
			{Method: "PUT", Path: accountPath(to), Add: map[string]int64{"balance": amount}, IfMatch: "*"},
		}}, fmt.Sprintf("transfer-%d", i), nil)
		if isPreconditionFailed(err) {
			err = nil
		}
		return err
	})
}

// transferWithETags reads both accounts and writes the new balances on the condition that their
// ETags are unchanged. It retries after a conflict.
func (w *transferWork) transferWithETags(ctx context.Context, q *client.Caller, i, from, to int, amount int64) error {
	for attempt := 0; ; attempt++ {
		var both [2]account
		for n, number := range []int{from, to} {
			var resp struct{ Entities []account }
			if err := q.Call(ctx, "GET", w.Path("accounts", fmt.Sprintf("a%d", number)), nil, "", &resp); err != nil {
				return err
			}
			if len(resp.Entities) != 1 {
				return fmt.Errorf("found %d accounts named a%d, want 1", len(resp.Entities), number)
			}
			both[n] = resp.Entities[0]
		}
		if both[0].Balance < amount {
			return nil
		}
		err := q.Call(ctx, "POST", w.Path("_batch"), batch{[]operation{
			{Method: "GET", Path: accountPath(to), IfMatch: both[1].Metadata.ETag},
			{Method: "PUT", Path: accountPath(from), Body: map[string]int64{"balance": both[0].Balance - amount}, IfMatch: both[0].Metadata.ETag},
			{Method: "PUT", Path: accountPath(to), Body: map[string]int64{"balance": both[1].Balance + amount}},
		}}, fmt.Sprintf("rewrite-%d-%d", i, attempt), nil)
		if !isPreconditionFailed(err) {
			return err
		}
	}
}

// checkTotal lists all accounts in one request and verifies that no balance is negative and that
// the total is unchanged.
func (w *transferWork) checkTotal(ctx context.Context, q *client.Caller) error {
	var resp struct{ Entities []account }
	if err := q.Call(ctx, "GET", w.Path("accounts")+"?limit=100", nil, "", &resp); err != nil {
		return err
	}
	sum := int64(0)
	for _, a := range resp.Entities {
		sum += a.Balance
		if a.Balance < 0 {
			return fmt.Errorf("account %s has negative balance %d", a.Name, a.Balance)
		}
	}
	if len(resp.Entities) != accounts || sum != accounts*initialBalance {
		return fmt.Errorf("found %d accounts with total balance %d, want %d accounts with total balance %d", len(resp.Entities), sum, accounts, accounts*initialBalance)
	}
	return nil
}

func (w *transferWork) verify(ctx context.Context) error {
	for node := range w.Nodes {
		q := w.Caller(node)
		if err := w.checkTotal(ctx, q); err != nil {
			return err
		}
		if err := q.Close(); err != nil {
			return err
		}
	}
	return nil
}
