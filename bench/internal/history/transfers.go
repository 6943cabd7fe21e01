package history

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	transferClients = 3
	accounts        = 4
	initialBalance  = 20 // starting balance of each account
)

// ledger holds the balance of each account and the ID of the transfer that last changed it.
type ledger struct {
	balance    [accounts]int64
	lastWriter [accounts]uint64
}

// transferAction is the type of an operation in the transfer workload.
type transferAction uint8

const (
	actionListAccounts    transferAction = iota // lists all accounts
	actionReadAccount                           // reads one account
	actionReadFeed                              // reads all matching accounts through the change feed
	actionTransfer                              // transfers an amount if the source balance is sufficient
	actionTransferIfMatch                       // transfers an amount if the source account is unchanged since it was read
)

// transferOp is an operation in the transfer workload. The Kind and Key fields of its Op are
// unused. Value is the transfer's unique ID, which is stored in both accounts.
type transferOp struct {
	Op
	action     transferAction
	byFunction bool // whether a query or a mutation performs the operation
	from, to   int
	amount     int64
	seen       ledger // observed state of one account or of all accounts
	minBalance int64  // minimum balance that the live query selects
	// expectedWriter is used only by conditional transfers. It is the ID of the transfer that had
	// most recently changed the source account when the client read that account.
	expectedWriter uint64
}

func (o transferOp) record() Op { return o.Op }

func (o transferOp) isWrite() bool { return o.action >= actionTransfer }

// String describes the operation.
func (o transferOp) String() string {
	text := ""
	switch o.action {
	case actionListAccounts:
		text = fmt.Sprintf("list → %v", o.seen.balance)
	case actionReadFeed:
		text = fmt.Sprintf("feed of balances >= %d → %v", o.minBalance, o.seen.balance)
	case actionReadAccount:
		text = fmt.Sprintf("read %d → %d by %s", o.from, o.seen.balance[o.from], formatValue(o.seen.lastWriter[o.from]))
	case actionTransfer:
		text = fmt.Sprintf("%s moves %d from %d to %d", formatValue(o.Value), o.amount, o.from, o.to)
	case actionTransferIfMatch:
		text = fmt.Sprintf("%s moves %d from %d, if last changed by %s, to %d", formatValue(o.Value), o.amount, o.from, formatValue(o.expectedWriter), o.to)
	}
	return text + [...]string{"", ": refused", ": unknown"}[o.Outcome]
}

// step reports whether an operation is possible in the current state, and returns the next state.
// It treats a transfer with an unknown outcome as if it had been executed. If such a transfer never
// took effect, the checker can still accept the history by ordering the transfer after all other
// operations, where no read observes it.
func (l ledger) step(o *transferOp) (possible bool, next ledger) {
	allowed := false
	switch o.action {
	case actionListAccounts:
		return l == o.seen, l
	case actionReadFeed:
		return l.withMinBalance(o.minBalance) == o.seen, l
	case actionReadAccount:
		return l.balance[o.from] == o.seen.balance[o.from] && l.lastWriter[o.from] == o.seen.lastWriter[o.from], l
	case actionTransfer:
		allowed = l.balance[o.from] >= o.amount
	case actionTransferIfMatch:
		allowed = l.lastWriter[o.from] == o.expectedWriter
	}
	next = l
	if allowed {
		next.balance[o.from] -= o.amount
		next.balance[o.to] += o.amount
		next.lastWriter[o.from], next.lastWriter[o.to] = o.Value, o.Value
	}
	return o.Outcome == Unknown || allowed == (o.Outcome == Done), next
}

// withMinBalance returns a copy of the ledger in which accounts with a balance below minBalance are
// hidden.
func (l ledger) withMinBalance(minBalance int64) ledger {
	for i, n := range l.balance {
		if n < minBalance {
			l.balance[i], l.lastWriter[i] = hiddenBalance, 0
		}
	}
	return l
}

// hiddenBalance is the placeholder balance of an account that is not in a query result.
const hiddenBalance = -1

func ledgerModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any {
			var l ledger
			for i := range l.balance {
				l.balance[i] = initialBalance
			}
			return l
		},
		Step: func(state, input, _ any) (bool, any) {
			o := input.(transferOp)
			ok, next := state.(ledger).step(&o)
			return ok, next
		},
		Equal:             func(a, b any) bool { return a == b },
		DescribeOperation: func(input, _ any) string { return input.(transferOp).String() },
		DescribeState:     func(state any) string { return fmt.Sprint(state.(ledger).balance) },
	}
}

// account is an account entity as returned by the server.
type account struct {
	UUID, Name string
	Balance    int64
	By         uint64
	Metadata   struct{ ETag string }
}

func (l *ledger) set(e *account) {
	for i := range accounts {
		if e.Name == accountName(i) {
			l.balance[i], l.lastWriter[i] = e.Balance, e.By
		}
	}
}

// TransferWorkload tests atomic batches. Clients transfer amounts between accounts, using one batch
// per transfer with a condition on the balance or the ETag. Concurrently, they read the accounts
// directly or through the change feed. If Config.FunctionClients is positive, some transfers and
// reads use functions instead. It is not safe for concurrent use.
type TransferWorkload struct {
	sideWorkload[transferOp]
	subscribers [transferClients]subscriber
}

// NewTransferWorkload returns a workload that uses the first application in cfg. It ignores
// cfg.Mix.
func NewTransferWorkload(cfg Config) (*TransferWorkload, error) {
	t := &TransferWorkload{}
	cfg.Apps = cfg.Apps[:1]
	var err error
	t.sideWorkload, err = newSideWorkload[transferOp](cfg, "bank", transferClients)
	t.setUp, t.perform = t.createAccounts, t.randomOperation
	return t, err
}

func accountName(i int) string { return fmt.Sprint("a", i) }

// createAccounts creates the accounts in a new collection and reports whether it succeeded.
func (t *TransferWorkload) createAccounts(ctx context.Context, collection string) bool {
	list := make([]map[string]any, accounts)
	for i := range list {
		list[i] = map[string]any{"name": accountName(i), "balance": initialBalance, "by": Absent}
	}
	return t.mustCall(ctx, http.MethodPost, []string{collection}, list)
}

// randomOperation performs a random operation on the collection's accounts as client c.
func (t *TransferWorkload) randomOperation(ctx context.Context, c *session, collection string) transferOp {
	o := transferOp{action: transferAction(c.rng.IntN(int(actionTransferIfMatch) + 1)), from: c.rng.IntN(accounts), amount: 1 + c.rng.Int64N(initialBalance)}
	o.to = (o.from + 1 + c.rng.IntN(accounts-1)) % accounts
	hasFunction := o.action == actionListAccounts || o.action == actionTransfer
	if t.recorder.cfg.FunctionClients > 0 && hasFunction && c.rng.IntN(2) == 0 {
		t.callFunction(ctx, c, collection, &o)
		return o
	}
	switch o.action {
	case actionListAccounts, actionReadAccount:
		t.read(ctx, c, collection, &o)
		return o
	case actionReadFeed:
		t.watch(ctx, c, collection, &o)
		return o
	}
	condition := map[string]any{"if": fmt.Sprint("balance >= ", o.amount)}
	if o.action == actionTransferIfMatch {
		read := transferOp{action: actionReadAccount, from: o.from}
		version := t.read(ctx, c, collection, &read)
		if version == "" || read.seen.balance[o.from] < o.amount {
			return read
		}
		o.expectedWriter = read.seen.lastWriter[o.from]
		condition = map[string]any{"ifMatch": version}
	}
	o.Value = uint64(c.id+1)<<clientShift | (c.next + 1)
	change := func(account int, by int64, more map[string]any) map[string]any {
		operation := map[string]any{
			"method": http.MethodPut, "path": "/" + collection + "/" + accountName(account),
			"body": map[string]any{"by": o.Value}, "add": map[string]any{"balance": by},
		}
		for name, value := range more {
			operation[name] = value
		}
		return operation
	}
	batch := map[string]any{"operations": []any{change(o.to, o.amount, map[string]any{"ifMatch": "*"}), change(o.from, -o.amount, condition)}}
	resp, responded := t.send(ctx, c, &o.Op, http.MethodPost, []string{"_batch"}, batch)
	switch {
	case !responded:
		o.Outcome = Unknown
	case resp.status == http.StatusOK:
	case resp.status == http.StatusPreconditionFailed:
		o.Outcome = Rejected
	default:
		c.addViolation("%s in %s returned status %d: %.200q", o, collection, resp.status, resp.body)
		o.Outcome = Unknown
	}
	return o
}

// callFunction performs a transfer through a mutation, or reads the accounts one by one in a query.
func (t *TransferWorkload) callFunction(ctx context.Context, c *session, collection string, o *transferOp) {
	o.byFunction = true
	names := make([]string, accounts)
	for i := range names {
		names[i] = accountName(i)
	}
	function := "readAll"
	args := map[string]any{"collection": collection, "names": names}
	if o.isWrite() {
		o.Value = uint64(c.id+1)<<clientShift | (c.next + 1)
		function = "transfer"
		args = map[string]any{"collection": collection, "from": names[o.from], "to": names[o.to], "amount": o.amount, "by": o.Value}
	}
	resp, responded := t.send(ctx, c, &o.Op, http.MethodPost, functionPath(function), args)
	var seen []account
	switch {
	case !responded:
		o.Outcome = Unknown
	case o.isWrite() && resp.isRejection("insufficient"):
		o.Outcome = Rejected
	case !resp.decodeResult(&seen):
		c.addViolation("%s in %s returned status %d: %.200q", o, collection, resp.status, resp.body)
		o.Outcome = Unknown
	}
	for _, e := range seen {
		o.seen.set(&e)
	}
}

// watch reads the accounts through a live query that filters on a minimum balance, possibly zero.
func (t *TransferWorkload) watch(ctx context.Context, c *session, collection string, o *transferOp) {
	f := &t.subscribers[c.id]
	f.selectCollection(c, collection, 4)
	o.minBalance = int64(f.condition) * initialBalance / 2
	t.readFeed(ctx, c, f, fmt.Sprint("balance >= ", o.minBalance), &o.Op, func() {
		for i := range o.seen.balance {
			o.seen.balance[i], o.seen.lastWriter[i] = hiddenBalance, 0
		}
		for _, e := range f.rows {
			o.seen.set(&e.account)
		}
		o.Outcome = Done
		if f.resets > 1 {
			c.addViolation("change feed of %s was unexpectedly reset", collection)
		}
	})
}

// read reads one account or all accounts into o. It returns the ETag of the first account, or "" on
// failure.
func (t *TransferWorkload) read(ctx context.Context, c *session, collection string, o *transferOp) (version string) {
	path := []string{collection}
	if o.action == actionReadAccount {
		path = append(path, accountName(o.from))
	}
	resp, responded := t.send(ctx, c, &o.Op, http.MethodGet, path, nil)
	if !responded {
		o.Outcome = Unknown
		return ""
	}
	var page struct{ Entities []account }
	want := accounts
	if o.action == actionReadAccount {
		want = 1
	}
	if err := json.Unmarshal(resp.body, &page); err != nil || len(page.Entities) != want {
		c.addViolation("read of %s returned status %d: %.200q", strings.Join(path, "/"), resp.status, resp.body)
		o.Outcome = Unknown
		return ""
	}
	for _, e := range page.Entities {
		o.seen.set(&e)
	}
	return page.Entities[0].Metadata.ETag
}

// Summary returns a one-line summary of the recorded operations.
func (t *TransferWorkload) Summary() string {
	var done, rejected, unknown, feedReads, calls int
	for _, ops := range t.done {
		for _, o := range ops {
			if o.byFunction && o.Outcome != Unknown {
				calls++
			}
			switch {
			case o.action == actionReadFeed && o.Outcome == Done:
				feedReads++
			case o.action < actionTransfer:
			case o.Outcome == Done:
				done++
			case o.Outcome == Rejected:
				rejected++
			default:
				unknown++
			}
		}
	}
	return fmt.Sprintf("batches: %d transfers applied, %d rejected, %d unknown; %d change feed reads and %d function calls checked", done, rejected, unknown, feedReads, calls)
}

// Check verifies that the history of each set of accounts is linearizable. A transfer must be
// applied atomically if and only if its condition was true, and no read may observe a partial
// transfer. See [History.Check] for the arguments.
func (t *TransferWorkload) Check(limit time.Duration, dir string) (CheckResult, error) {
	return t.check(ledgerModel(), limit, dir)
}
