package measure

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// rangeExports is the number of exports in a measurement, if each has bulkTickets tickets.
const rangeExports = 10

// ticketExport writes the tickets that match a condition as CSV with a header. The condition is
// valid in Trellis and in SQL. An empty one selects all tickets.
type ticketExport func(condition string, out io.Writer) error

// csvExport returns exports of count consecutive tickets.
func (b *peerBench) csvExport(ctx context.Context, h *helpdesk, count int, operations uint64) peerWorkload {
	fromPostgres := func(condition string, out io.Writer) error {
		query := "select uuid, created, modified, views, " + ticketColumns + " from tickets"
		if condition != "" {
			query += " where " + condition
		}
		_, err := b.session.CopyTo(ctx, out, "copy ("+query+") to stdout (format csv, header)")
		return err
	}
	return peerWorkload{operations: operations, trellis: h.exports(count, h.exportOverREST(ctx)), peers: b.directSQL(h.exports(count, fromPostgres))}
}

func (h *helpdesk) exportOverREST(ctx context.Context) ticketExport {
	return func(condition string, out io.Writer) error {
		path := h.admin.Path("export") + "?format=csv&collection=tickets"
		if condition != "" {
			path += "&ql=" + url.QueryEscape(condition)
		}
		body, err := openStream(ctx, h.admin.Target, path, "text/csv")
		if err != nil {
			return err
		}
		defer body.Close()
		_, err = io.Copy(out, body)
		return err
	}
}

// exports returns an operation that exports a random range of count tickets, and checks the file.
func (h *helpdesk) exports(count int, export ticketExport) peerOperation {
	return func(rng *rand.Rand, _ *client.Conn) error {
		first, condition := rng.IntN(h.count-count+1), ""
		if count < h.count {
			condition = fmt.Sprint("number >= ", first, " and number < ", first+count)
		}
		in, out := io.Pipe()
		go func() { out.CloseWithError(export(condition, out)) }()
		checkErr := h.checkExport(csv.NewReader(in), first, count)
		_, exportErr := io.Copy(io.Discard, in) // Wait for the export to end.
		return cmp.Or(exportErr, checkErr)
	}
}

// checkExport verifies that a file has each of count tickets once, with its body.
func (h *helpdesk) checkExport(file *csv.Reader, first, count int) error {
	header, err := file.Read()
	if err != nil {
		return fmt.Errorf("read header of export: %w", err)
	}
	number, body := slices.Index(header, "number"), slices.Index(header, "body")
	if number < 0 || body < 0 {
		return fmt.Errorf("export must have the columns number and body (got %q)", header)
	}
	seen := make([]bool, count)
	for range count {
		row, err := file.Read()
		if err != nil {
			return fmt.Errorf("read %d exported tickets: %w", count, err)
		}
		n, err := strconv.Atoi(row[number])
		if err != nil {
			return err
		}
		isInRange := first <= n && n < first+count
		if !isInRange || seen[n-first] || row[body] != h.ticket(n).body {
			return fmt.Errorf("export has an unexpected row: %q", row)
		}
		seen[n-first] = true
	}
	if _, err := file.Read(); !errors.Is(err, io.EOF) {
		return fmt.Errorf("export has more than %d tickets", count)
	}
	return nil
}
