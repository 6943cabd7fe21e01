package measure

import (
	"bytes"
	"context"
	"encoding/csv"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	exportedTickets = "exported_tickets" // a collection with bulkTickets tickets
	bulkExports     = 10                 // number of exports in a measurement
)

// ticketExport returns the tickets that match a condition as CSV with a header. The condition is
// valid in Trellis and in SQL.
type ticketExport func(conn *client.Conn, condition string) ([]byte, error)

func exportQuery(condition string) string { return "select " + ticketColumns + " where " + condition }

// csvExport returns exports of bulkTickets tickets from a collection that has count of them.
func (b *peerBench) csvExport(ctx context.Context, h *helpdesk, collection string, count int) peerWorkload {
	fromPostgres := func(_ *client.Conn, condition string) ([]byte, error) {
		var out bytes.Buffer
		_, err := b.session.CopyTo(ctx, &out, "copy (select "+ticketColumns+" from "+collection+" where "+condition+") to stdout (format csv, header)")
		return out.Bytes(), err
	}
	return peerWorkload{operations: bulkExports, trellis: h.exports(count, h.exportOverREST(collection)), peers: b.directSQL(h.exports(count, fromPostgres))}
}

func (h *helpdesk) exportOverREST(collection string) ticketExport {
	return func(conn *client.Conn, condition string) ([]byte, error) {
		path := h.admin.Path("export") + "?format=csv&collection=" + collection + "&ql=" + url.QueryEscape(exportQuery(condition))
		return fetch(conn, h.admin.Request(http.MethodGet, path, nil))
	}
}

// exports returns an operation that exports a random range of the first count tickets, and checks
// the file.
func (h *helpdesk) exports(count int, export ticketExport) peerOperation {
	return func(rng *rand.Rand, conn *client.Conn) error {
		first := rng.IntN(count - bulkTickets + 1)
		file, err := export(conn, fmt.Sprint("number >= ", first, " and number < ", first+bulkTickets))
		if err != nil {
			return err
		}
		rows, err := csv.NewReader(bytes.NewReader(file)).ReadAll()
		if err != nil {
			return err
		}
		if err := checkBulkCount(len(rows) - 1); err != nil {
			return err
		}
		bodies := map[string]string{} // by number
		for _, row := range rows {
			bodies[row[1]] = row[len(row)-1]
		}
		for n := first; n < first+bulkTickets; n++ {
			if bodies[strconv.Itoa(n)] != h.ticket(n).body {
				return fmt.Errorf("export lacks the body of ticket %d", n)
			}
		}
		return nil
	}
}
