package ql

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestAnyHasFullPathsAndRelativeText(t *testing.T) {
	const text = `select * where a any (b != 1 and "c d" in (1, 2) and not a any (a is not null) and (e contains 'x' or f > 2))`
	q, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if q.String() != text || !q.Exact || !q.HasElement {
		t.Errorf("got %s, exact = %t, has any = %t", q, q.Exact, q.HasElement)
	}
	if got, want := q.Properties(), []string{"a", "a.b", "a.c d", "a.a", "a.a.a", "a.e", "a.f"}; !slices.Equal(got, want) {
		t.Errorf("got the paths %q, want %q", got, want)
	}
	if got, want := Format(WithoutElements(q.Where)), `("a.c d" = 1 or "a.c d" = 2) and (a.e contains 'x' or a.f > 2)`; got != want {
		t.Errorf("got the candidates %s, want %s", got, want)
	}
	if got, want := q.Shape(), `select * where a any (not b = ? and c d in (?) and not a any (a is not null) and (e contains ? or f > ?))`; got != want {
		t.Errorf("got the shape %s, want %s", got, want)
	}
	if got, want := RulePaths("Room.Members any (${user} = userId)"), []string{"Room.Members", "Room.Members.userId"}; !slices.Equal(got, want) {
		t.Errorf("got the spellings %q, want %q", got, want)
	}
}

func TestInvalidAnyIsRejected(t *testing.T) {
	for text, want := range map[string]string{
		"a any b = 1":                             "in parentheses",
		"a any ()":                                "cannot be parsed",
		"a any (b any (c any (d = 1)))":           "2 levels of any",
		"a any (b in (select c from d))":          "inside any",
		"a any (not search('x', b))":              "inside any",
		"a any (b near 'AQI')":                    "inside any",
		"a any (b within 1 of 2, 3)":              "inside any",
		`"a." any (b = 1)`:                        "empty name",
		strings.Repeat("a", 513) + " any (b = 1)": "512 bytes",
	} {
		if _, err := Parse(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.50s: got %v, want %q", text, err, want)
		}
	}
	sixteen := "a any (b any (c in (1" + strings.Repeat(", 1", 15) + ")))"
	if _, err := ParseRule(sixteen); err != nil {
		t.Errorf("16 comparisons: %v", err)
	}
	if _, err := ParseRule(sixteen + " or d = 1"); !strings.Contains(fmt.Sprint(err), "16 comparisons") {
		t.Errorf("17 comparisons: got %v", err)
	}
}
