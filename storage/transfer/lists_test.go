package transfer

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestLongListsAreRejectedBeforeDecoding(t *testing.T) {
	list := "[" + strings.Repeat("[],", maxListValues+1) + "[]]"
	if _, err := parseLine([]byte(`{"kind":"counter","buckets":` + list + `}`)); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("a long list of buckets: %v", err)
	}
	if err := checkLists([]byte(`{"kind":"entity","data":{"a":`+list+`}}`), "data"); err != nil {
		t.Errorf("a long list in an entity: %v", err)
	}
	if _, _, err := flattenEntity([]byte(`{"dynamic_properties":{"a":` + list + `}}`)); !fault.Is(err, fault.EntityTooLarge) {
		t.Errorf("a long list in dynamic_properties: %v", err)
	}
}

func TestEveryFormatLimitsValues(t *testing.T) {
	const id = "10000000-0000-4000-8000-000000000001"
	const user = `"uuid":"` + id + `","type":"user"`
	list, members := "["+strings.Repeat(`"",`, maxListValues)+`""]`, strings.Repeat(`"a":0,`, maxListValues)+`"a":0`
	nested := strings.Repeat("[", 1000) + strings.Repeat("]", 1000) + ","
	for _, tc := range []struct{ key, line, want string }{
		{"", `{"Metadata":{` + user + `},"dictionaries":{"rolenames":` + list + `}}`, "too many values"},
		{id, `{"Metadata":` + list + `}`, "too many values"},
		{"", `{` + user + `,` + members + `}`, "too many values"},
		{"", `{"Metadata":{` + user + `,` + members + `}}`, "too many values"},
		{"", `{"uuid":"` + id + `","type":"application","metadata":{"counters":{` + members + `}}}`, "too many values"},
		{"", `{` + user + `,"dynamic_properties":{"a":[` + strings.Repeat(nested, 200) + `0]}}`, "must have at most"},
		{"", `{"Metadata":{"uuid":"` + id + `","type":"` + strings.Repeat("x", maxKey+1) + `"}}`, "too long"},
		{"", `{` + user + `,"a":` + list + `}`, ""},
		{"", `{"Metadata":{` + user + `,"a":` + list + `}}`, ""},
	} {
		_, err := parseUsergrid([]byte(tc.line), tc.key, "")
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%.120s: got %v, want %q", tc.line, err, tc.want)
		}
	}
	if _, err := parseLine([]byte(`{"kind":"application","access":"open","properties":{` + members + `}}`)); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("many application properties: %v", err)
	}
}

func TestFlatteningDoesNotEscapeHTML(t *testing.T) {
	if text, _, err := flattenEntity([]byte(`{"dynamic_properties":{"a":"<&>"}}`)); err != nil || string(text) != `{"a":"<&>"}` {
		t.Errorf("got %q, %v", text, err)
	}
}

func TestValidResetDoesNotHideInvalidBucket(t *testing.T) {
	const line = `{"kind":"counter","name":"a","resets":1,"buckets":[["never",0,1,1]],"cleared":[["day",0,1]]}`
	if _, err := parseLine([]byte(line)); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("got %v, want illegal_argument", err)
	}
}
