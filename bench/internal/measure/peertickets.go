package measure

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	ticketAgents       = 50
	ticketVocabulary   = 20_000
	ticketTitleWords   = 6
	ticketBodyWords    = 30
	maxTicketMinutes   = 480
	maxTicketViews     = 1_000_000
	smallTenantTickets = 100
	ticketYear         = 2030 // all tickets are opened in this year, in UTC

	// These are indexes of [helpdesk.accounts]. No workload reads the tickets of later accounts.
	largeTenant    = 0
	smallTenant    = 1
	ticketAccounts = 100

	accountRules = `"stamp":{"account":"${user}"},
		"rules":{"read":"account = ${user}","create":"account = ${user}","update":"account = ${user}","delete":"account = ${user}"}`
	ticketSettings = `{` + accountRules + `,"search":["title","body"],"indexes":[["account","status","minutes"],["account","opened"]]}`

	ticketJSON    = `{"account":%q,"number":%d,"status":%q,"agent":%q,"minutes":%d,"cost":%.2f,"opened":%d,"title":%q,"body":%q}`
	ticketCSV     = `%s,%d,%s,%s,%d,%.2f,%v,%s,%s`
	ticketColumns = "account, number, status, agent, minutes, cost, opened, title, body"

	// ticketTable is a format whose arguments are the name of the table and a statement that fills it.
	ticketTable = `create table %[1]s (` + sqlEntity + `, account uuid, number bigint, status text, agent text, minutes integer,
			cost numeric, opened timestamptz, title text, body text,
			words tsvector generated always as (setweight(to_tsvector('simple', title), 'A') || to_tsvector('simple', body)) stored);
		%[2]s;
		alter table %[1]s add primary key (uuid);
		create index on %[1]s (account, status, minutes);
		create index on %[1]s (account, opened);
		create index on %[1]s (created);
		create index on %[1]s (modified);
		create index on %[1]s (account);
		create index on %[1]s (number);
		create index on %[1]s (status);
		create index on %[1]s (agent);
		create index on %[1]s (minutes);
		create index on %[1]s (cost);
		create index on %[1]s (opened);
		create index on %[1]s (title);
		create index on %[1]s (body);
		create index on %[1]s using gin (words);
		alter table %[1]s add views integer;
		create index on %[1]s (views)`

	// sqlTicketChange is the equivalent of a PUT with a body from [helpdesk.change].
	sqlTicketChange = `update tickets t set modified = default, (views, status, minutes) =
		(select views, coalesce(status, t.status), coalesce(minutes, t.minutes) from json_populate_record(null::tickets, $2))
		where uuid = $1 returning '{}'::json`
)

// ticketStatuses is in alphabetical order.
var ticketStatuses = []string{"closed", "new", "open", "pending", "solved"}

// helpdesk is a collection of tickets. One signed-in user owns half of them, and another owns
// [smallTenantTickets].
type helpdesk struct {
	issueTracker               // its user is the large tenant
	small        client.Target // the small tenant
	accounts     [ticketAccounts]string
	count        int
	stored       []storedEntity
}

type ticket struct {
	account, number, status, agent, minutes, cents int
	opened                                         time.Time
	title, body                                    string
}

func agentName(agent int) string { return fmt.Sprintf("agent-%02d", agent) }

// account returns the index of the owner of ticket n.
func (h *helpdesk) account(n int) int {
	rng := rand.New(rand.NewPCG(6, uint64(n)))
	switch {
	case n%(h.count/smallTenantTickets) == 0:
		return smallTenant
	case rng.IntN(2) == 0:
		return largeTenant
	}
	return smallTenant + 1 + rng.IntN(ticketAccounts-smallTenant-1)
}

// ticket generates a ticket. Its properties are independent of each other and of its number.
func (h *helpdesk) ticket(n int) ticket {
	const millisPerYear = 365 * 24 * 60 * 60 * 1000
	rng := rand.New(rand.NewPCG(7, uint64(n)))
	sinceNewYear := time.Duration(rng.Int64N(millisPerYear)) * time.Millisecond
	return ticket{
		account: h.account(n), number: n, status: rng.IntN(len(ticketStatuses)), agent: rng.IntN(ticketAgents),
		minutes: 1 + rng.IntN(maxTicketMinutes), cents: rng.IntN(100_000),
		opened: time.Date(ticketYear, 1, 1, 0, 0, 0, 0, time.UTC).Add(sinceNewYear),
		title:  h.text(rng, ticketTitleWords), body: h.text(rng, ticketBodyWords),
	}
}

// randomTicket returns the number of a ticket of the large tenant.
func (h *helpdesk) randomTicket(rng *rand.Rand) int {
	for {
		if n := rng.IntN(h.count); h.account(n) == largeTenant {
			return n
		}
	}
}

// ticketsOf returns the tickets of an account, newest first.
func (h *helpdesk) ticketsOf(account int) (tickets []ticket) {
	for n := h.count - 1; n >= 0; n-- {
		if h.account(n) == account {
			tickets = append(tickets, h.ticket(n))
		}
	}
	return tickets
}

// appendTicket appends a ticket in the format ticketJSON or ticketCSV.
func (h *helpdesk) appendTicket(dst []byte, format string, t ticket) []byte {
	var opened any = t.opened.UnixMilli()
	if format == ticketCSV {
		opened = t.opened.Format("2006-01-02T15:04:05.000Z")
	}
	return fmt.Appendf(dst, format, h.accounts[t.account], t.number, ticketStatuses[t.status], agentName(t.agent),
		t.minutes, float64(t.cents)/100, opened, t.title, t.body)
}

// openHelpdesk signs in. It does not load the tickets.
func (b *peerBench) openHelpdesk(ctx context.Context) (*helpdesk, error) {
	if b.helpdesk != nil {
		return b.helpdesk, nil
	}
	tracker, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	tracker.words, err = data.NewZipf(ticketVocabulary, data.Theta)
	if err != nil {
		return nil, err
	}
	small, smallID, err := harness.SignInAs(ctx, tracker.admin, "other")
	if err != nil {
		return nil, err
	}
	b.helpdesk = &helpdesk{issueTracker: tracker, small: small.Target, count: b.entities}
	for i := range ticketAccounts {
		b.helpdesk.accounts[i] = fmt.Sprintf("00000000-0000-4000-8000-%012d", i)
	}
	b.helpdesk.accounts[largeTenant] = tracker.userID
	b.helpdesk.accounts[smallTenant] = smallID
	return b.helpdesk, nil
}

// loadHelpdesk is like [peerBench.openHelpdesk], but also loads the tickets if necessary.
func (b *peerBench) loadHelpdesk(ctx context.Context) (*helpdesk, error) {
	h, err := b.openHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	if h.stored != nil {
		return h, nil
	}
	h.stored, err = b.load(ctx, h.admin, h.collection("tickets", h.count))
	return h, err
}

// collection describes a collection and a table that hold the first count tickets.
func (h *helpdesk) collection(name string, count int) peerCollection {
	return peerCollection{name: name, settings: ticketSettings, count: count,
		tables: []peerTable{{name: name, script: fmt.Sprintf(ticketTable, name, "copy "+name+" from stdin (format csv)")}},
		entity: func(dst []byte, n uint64) []byte { return h.appendTicket(dst, ticketJSON, h.ticket(int(n))) },
		row:    func(dst []byte, n int) []byte { return h.appendTicket(dst, ticketCSV, h.ticket(n)) }}
}

// change returns the UUID of a random ticket and an update that does not affect any expected
// result. It changes queried properties only in tickets that the rule hides from both tenants.
func (h *helpdesk) change(rng *rand.Rand) (id string, body []byte) {
	n := rng.IntN(h.count)
	body = fmt.Appendf(nil, `{"views":%d`, rng.IntN(maxTicketViews))
	if h.account(n) > smallTenant {
		body = fmt.Appendf(body, `,"status":%q,"minutes":%d`, ticketStatuses[rng.IntN(len(ticketStatuses))], 1+rng.IntN(maxTicketMinutes))
	}
	return h.stored[n].UUID, append(body, '}')
}

// changes returns the requests for --writes.
func (h *helpdesk) changes() peerChanges {
	return peerChanges{
		trellis: func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			id, body := h.change(rng)
			return h.admin.Request(http.MethodPut, h.admin.Path("tickets", id), body), nil
		},
		postgres: func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			id, body := h.change(rng)
			return sqlRequest(body, id+"?1"), nil
		},
		sql: sqlTicketChange,
	}
}

// vacuumTickets implements [peerWorkload.around]. It keeps the dead rows and pending GIN entries of
// updates from slowing down later measurements of PostgreSQL.
func (b *peerBench) vacuumTickets(ctx context.Context, isBaseline bool, measure func() error) error {
	if err := measure(); err != nil {
		return err
	}
	if !isBaseline {
		return nil
	}
	return b.postgres.Exec(ctx, "vacuum (index_cleanup on) tickets")
}
