package measure

import (
	"encoding/csv"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/data"
)

func TestExportCheckRejectsWrongFiles(t *testing.T) {
	words, err := data.NewZipf(ticketVocabulary, data.Theta)
	if err != nil {
		t.Fatal(err)
	}
	h := helpdesk{issueTracker: issueTracker{words: words}, count: 1000}
	row := func(n int) string { return fmt.Sprintf("%d,%s\n", n, h.ticket(n).body) }
	for name, rows := range map[string]string{
		"correct":      row(6) + row(5),
		"missing":      row(5),
		"repeated":     row(5) + row(5),
		"out of range": row(5) + row(7),
		"additional":   row(5) + row(6) + row(7),
		"wrong body":   row(5) + "6,other\n",
	} {
		err := h.checkExport(csv.NewReader(strings.NewReader("number,body\n"+rows)), 5, 2)
		if (err == nil) != (name == "correct") {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}
