package entities

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func FuzzParseExpand(f *testing.F) {
	for _, seed := range []string{"author,project.team", "labels@tags(select a)", `comments:issue(a = 'x\')' order by "b" limit 5).author`, "connecting:likes(select count(*))", "a((", ")", ""} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		steps, err := parseExpand([]string{text})
		if err != nil && fault.ClientError(err) == nil || err == nil && (len(steps) == 0 || len(steps) > maxExpandSteps) {
			t.Errorf("%q: %d steps, error %v", text, len(steps), err)
		}
	})
}
