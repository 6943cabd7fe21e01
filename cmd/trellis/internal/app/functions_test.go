package app

import (
	"context"
	"io"
	"net/url"
	"strconv"
	"strings"
	"testing"
)

func TestFunctionOutputIsEscaped(t *testing.T) {
	const hostile = "a\x1b[2J\r\u009b\u202e\nforged"
	run := functionRun{Function: hostile, Caller: hostile, Error: hostile, Stack: hostile, Console: []struct{ Level, Text string }{{hostile, hostile}}}
	if text := run.format(); strings.ContainsAny(text, "\x1b\r\u009b\u202e") || strings.Contains(text, "\nforged") {
		t.Errorf("unsafe log entry %q", text)
	}
	var out strings.Builder
	if err := printResult(&out, []byte("[\"é\u009b\",12345678901234567890]")); err != nil || out.String() != "[\n  \"é\\u009b\",\n  12345678901234567890\n]\n" {
		t.Errorf("result is %q, %v", out.String(), err)
	}
}

func TestLogFollowerPrintsEachRunOnce(t *testing.T) {
	var out strings.Builder
	f := logFollower{stdout: &out, stderr: io.Discard, backlog: 1}
	a, b := functionRun{ID: "a", Node: "1", Time: 100_000}, functionRun{ID: "b", Node: "2", Time: 100_001}
	skewed, outage, late := functionRun{ID: "c", Node: "3", Time: 70_000}, functionRun{ID: "d", Node: "2", Time: 110_000}, functionRun{ID: "e", Node: "1", Time: 900_000}
	all := logPage{Data: []functionRun{skewed, a, b, outage, late}}
	for _, stored := range []logPage{{Data: []functionRun{a, b}}, {Data: []functionRun{skewed, a, b}}, {Data: []functionRun{skewed, a, late}, Unreachable: []string{"2"}}, all, all} {
		f.fetch = func(_ context.Context, query url.Values) (logPage, error) {
			since, err := strconv.ParseInt(query.Get("since"), 10, 64)
			for len(stored.Data) > 0 && stored.Data[0].Time < since {
				stored.Data = stored.Data[1:]
			}
			return stored, err
		}
		if err := f.poll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if want := b.format() + skewed.format() + late.format() + outage.format(); out.String() != want {
		t.Errorf("got\n%swant\n%s", out.String(), want)
	}
}

func TestReadSecretValue(t *testing.T) {
	full := strings.Repeat("x", maxFunctionSecretBytes)
	for input, want := range map[string]string{"a\n\n": "a\n", "a\r": "a\r", full + "\r\n": full, full + "\r\nx": "", "\n": "", "\xff": ""} {
		if got, err := readSecretValue(strings.NewReader(input)); got != want || (err != nil) != (want == "") {
			t.Errorf("%.20q: got %.20q, %v", input, got, err)
		}
	}
}
