package measure

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	// newTickets is the collection in which workloads create single tickets.
	newTickets = "new_tickets"

	latestTickets   = "order by opened desc"
	ticketFunctions = `import { mutation, query } from 'trellis'
const latest = (ctx, account) => ctx.collection('tickets').find` + "`account = ${account} " + latestTickets + "`" + `.take(20)
export const page = query({ allow: 'users' }, ctx => latest(ctx, ctx.user.uuid))
export const copy = query({ allow: 'users' }, async ctx => (await latest(ctx, ctx.user.uuid)).map(ticket => ({ ...ticket })))
export const create = mutation({ allow: 'users' }, (ctx, ticket) => ctx.collection('` + newTickets + `').create({ ...ticket, account: ctx.user.uuid }))`
)

var functionWorkloads = []string{"function-page", "function-copy", "function-create"}

// latestPage returns the expected result of the large tenant's query latestTickets.
func (h *helpdesk) latestPage() expectedValues {
	return h.queriesOf(largeTenant).firstPage(latestFirst)
}

// newTicket returns a random ticket of the large tenant, and the expected result of its creation.
func (h *helpdesk) newTicket(rng *rand.Rand) ([]byte, expectedValues) {
	t := h.ticket(int(rng.Int32()))
	t.account = largeTenant
	return h.appendTicket(nil, ticketJSON, t), expectedValues{"number": {float64(t.number)}}
}

// deployTicketFunctions loads the tickets, deploys their functions and configures newTickets.
func (b *peerBench) deployTicketFunctions(ctx context.Context) (*helpdesk, error) {
	h, err := b.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	return h, errors.Join(harness.Send(ctx, h.admin, http.MethodPut, newTickets+"/_settings", ticketSettings, nil),
		b.Functions(h.admin.Target).Deploy(ctx, ticketFunctions, b.Ready))
}

// openFunctions returns a user's calls of functions, and the equivalent REST requests.
func (b *peerBench) openFunctions(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.deployTicketFunctions(ctx)
	if err != nil {
		return nil, err
	}
	want := h.latestPage()
	read := func(function string) peerWorkload {
		return peerWorkload{trellis: constantRequests(h.user.Request(http.MethodPost, h.user.Path("_functions", function), []byte("{}")), want),
			baseline: constantRequests(queryRequest(h.user, "tickets", latestTickets, fmt.Sprint("limit=", issuePage)), want), description: "the REST query"}
	}
	create := func(path ...string) peerRequests {
		return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			body, want := h.newTicket(rng)
			return h.user.Request(http.MethodPost, h.user.Path(path...), body), want
		}
	}
	return map[string]peerWorkload{
		"function-page":   read("page"),
		"function-copy":   read("copy"),
		"function-create": {trellis: create("_functions", "create"), baseline: create(newTickets), description: "a POST"},
	}, nil
}
