package entities

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/internal/wire"
)

func TestLimitOf(t *testing.T) {
	for text, want := range map[string]int{
		"": 10, "0": 10, "-5": 10, "x": 10, "1.5": 10, "7": 7, " 7 ": 7, "1000": 1000, "1001": 1000,
		"99999999999999999999999": 1000, "-99999999999999999999999": 10,
	} {
		if got := LimitOf(text, DefaultLimit); got != want {
			t.Errorf("LimitOf(%q) = %d, want %d", text, got, want)
		}
	}
}

func TestParseQuery(t *testing.T) {
	for text, want := range map[string]string{
		"": "select *", "  ": "select *", "*": "select *", " * ": "select *", "SELECT  *": "select *", "a = 1": "select * where a = 1",
		"select%20*": "select *", "select+%2A": "select *", "%2A": "select *", "a%20%3D%201": "select * where a = 1",
		"a = '1%2B1'": "select * where a = '1%2b1'", "a = '100%'": "select * where a = '100%'", "a = '%20'": "select * where a = '%20'",
	} {
		q, err := ParseQuery(text)
		if err != nil || q.String() != want {
			t.Errorf("%q: %v, %v, want %s", text, q, err, want)
		}
	}
	for _, text := range []string{"%", "%zz", "select%20", "a = %"} {
		if q, err := ParseQuery(text); err == nil {
			t.Errorf("ParseQuery(%q) = %s, want an error", text, q)
		}
	}
}

func TestCutMatrix(t *testing.T) {
	for segment, want := range map[string]string{
		"likes": "likes []", "users;ql=age%3E20;limit=100": "users [{limit 100} {ql age>20}]", "a;b": "a;b []", "x;ql=n%20=%20'a;b'": "x [{ql n = 'a;b'}]", ";limit=1": " [{limit 1}]",
		"a%3Blimit=5": "a;limit=5 []", "a%3blimit=5;limit=1": "a;limit=5 [{limit 1}]", "x;ql=n='a%3Blimit=5'": "x [{ql n='a;limit=5'}]", "a;LIMIT=5": "a;LIMIT=5 []",
	} {
		path, err := wire.SplitPath("/" + segment)
		if err != nil {
			t.Fatal(err)
		}
		if name, own := CutParams(path[0]); fmt.Sprint(name, " ", own) != want {
			t.Errorf("%q: %s %v, want %s", segment, name, own, want)
		}
	}
}
