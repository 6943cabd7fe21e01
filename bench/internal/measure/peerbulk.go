package measure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

const (
	bulkTickets = 1000 // number of tickets in one operation
	bulkArray   = 250  // number of tickets in one request of load-rest
	bulkUpdates = 5    // number of updates by query in a measurement
)

var bulkWorkloads = []string{"load-rest", "import-csv", "export-csv", "export-range", "update-by-query"}

// openBulk returns workloads that read or write many tickets at a time.
func (b *peerBench) openBulk(ctx context.Context) (map[string]peerWorkload, error) {
	h, err := b.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.signInSuperuser(); err != nil {
		return nil, err
	}
	loaded, loadErr := b.bulkLoad(ctx, h, "loaded_tickets", h.postTickets)
	imported, importErr := b.bulkLoad(ctx, h, "imported_tickets", func(_ *client.Conn, collection string, first int) error {
		file := filepath.Join(b.Scratch, "tickets.csv")
		if err := os.WriteFile(file, h.csv(first), 0o600); err != nil {
			return err
		}
		_, err := b.clientCommand(ctx, h.admin.Target, "import", "--collection", collection, file)
		return err
	})
	return map[string]peerWorkload{
		"load-rest":       loaded,
		"import-csv":      imported,
		"export-csv":      b.csvExport(ctx, h, h.count, 1),
		"export-range":    b.csvExport(ctx, h, bulkTickets, rangeExports),
		"update-by-query": b.updateByQuery(h),
	}, errors.Join(loadErr, importErr)
}

// csv returns bulkTickets tickets with a header.
func (h *helpdesk) csv(first int) []byte {
	rows := []byte(strings.ReplaceAll(ticketColumns, " ", "") + "\n")
	for n := range bulkTickets {
		rows = append(h.appendTicket(rows, ticketCSV, h.ticket(first+n)), '\n')
	}
	return rows
}

func (h *helpdesk) postTickets(conn *client.Conn, collection string, first int) error {
	tickets := workload.Entities{Append: func(dst []byte, n uint64) []byte { return h.appendTicket(dst, ticketJSON, h.ticket(int(n))) }}
	for n := uint64(first); n < uint64(first+bulkTickets); n += bulkArray {
		if err := h.admin.Call(conn, http.MethodPost, h.admin.Path(collection), tickets.AppendBatch(nil, n, n+bulkArray), nil); err != nil {
			return err
		}
	}
	return nil
}

// bulkLoad returns a workload that adds tickets to a collection with the indexes of the tickets,
// and to an equal table with COPY. The function store must add bulkTickets tickets to Trellis.
func (b *peerBench) bulkLoad(ctx context.Context, h *helpdesk, name string, store func(conn *client.Conn, collection string, first int) error) (peerWorkload, error) {
	const maxFirst = 1 << 30
	toTrellis := func(rng *rand.Rand, conn *client.Conn) error {
		before, err := h.admin.Counts(conn)
		if err != nil {
			return err
		}
		if err := store(conn, name, rng.IntN(maxFirst)); err != nil {
			return err
		}
		after, err := h.admin.Counts(conn)
		if err != nil {
			return err
		}
		return checkBulkCount(after[name] - before[name])
	}
	toPostgres := func(rng *rand.Rand, _ *client.Conn) error {
		result, err := b.session.CopyFrom(ctx, bytes.NewReader(h.csv(rng.IntN(maxFirst))), "copy "+name+" ("+ticketColumns+") from stdin (format csv, header)")
		if err != nil {
			return err
		}
		return checkBulkCount(int(result.RowsAffected()))
	}
	// Both systems defer some indexing, so a larger run measures several operations at once.
	w := peerWorkload{operations: uint64(min(max(b.entities/10_000, 1), 20)), trellis: peerOperation(toTrellis), peers: b.directSQL(toPostgres)}
	return w, errors.Join(harness.Send(ctx, h.admin, http.MethodPut, name+"/_settings", ticketSettings, nil),
		b.execOnce(ctx, name, fmt.Sprintf(ticketTable, name, "")))
}

func checkBulkCount(count int) error {
	if count != bulkTickets {
		return fmt.Errorf("got %d tickets, want %d", count, bulkTickets)
	}
	return nil
}

// updateByQuery returns the large tenant's updates of up to bulkTickets of its tickets.
func (b *peerBench) updateByQuery(h *helpdesk) peerWorkload {
	var owned []float64
	for n := range h.count {
		if h.account(n) == largeTenant {
			owned = append(owned, float64(n))
		}
	}
	count := min(bulkTickets, len(owned))
	updates := func(build func(first, last, views string) []byte) peerRequests {
		return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			numbers, views := owned[rng.IntN(len(owned)-count+1):][:count], rng.IntN(maxTicketViews)
			return build(strconv.Itoa(int(numbers[0])), strconv.Itoa(int(numbers[count-1])), strconv.Itoa(views)),
				expectedValues{"number": numbers, "views": slices.Repeat([]float64{float64(views)}, count)}
		}
	}
	return peerWorkload{operations: bulkUpdates, excludesHandler: true, around: b.vacuumTickets,
		trellis: updates(func(first, last, views string) []byte {
			ql := "number >= " + first + " and number <= " + last + " order by number"
			return h.user.Request(http.MethodPut, fmt.Sprint(h.user.Path("tickets"), "?limit=", bulkTickets, "&ql=", url.QueryEscape(ql)), []byte(`{"views":`+views+`}`))
		}),
		baseline: updates(func(first, last, views string) []byte { return sqlRequest(nil, first, last, views) }),
		sql: "with changed as (update tickets set views = $3, modified = default where account = '" + h.accounts[largeTenant] + "' and number between $1 and $2 " +
			"returning uuid, created, modified, views, " + ticketColumns + ") " + sqlList("select * from changed order by number"),
	}
}
