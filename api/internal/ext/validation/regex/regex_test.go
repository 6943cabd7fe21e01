package regex

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"runtime"
	"strings"
	"testing"
)

func budget(steps int) Meter {
	return func(n int) bool {
		steps -= n
		return steps >= 0
	}
}

func unlimited(int) bool { return true }

func compile(pattern string) (*Program, error) {
	parsed, err := Parse(pattern, budget(MaxParseSteps))
	if err != nil {
		return nil, err
	}
	return parsed.Compile(250_000, budget(40_000_000))
}

func finish(p *Program, text string, meter Meter) (bool, error) {
	matched, err := new(Matcher).Match(p, []byte(text), meter)
	if errors.Is(err, ErrSlow) {
		return p.MatchSlowly([]byte(text), meter)
	}
	return matched, err
}

func match(pattern, text string, meter Meter) (bool, error) {
	p, err := compile(pattern)
	if err != nil {
		return false, err
	}
	return finish(p, text, meter)
}

var examples = []struct{ pattern, match, mismatch string }{
	{`^(?=.*\d)(?!.*\s).{4,}$`, "abc1", "ab 1"},
	{`(?<=\$\d*)(?<!0)5`, "$125", "$105"},
	{`^(["'])\w*\1$`, `"a"`, `"a'`},
	{`^(?:(?<q>a)|(?<q>b))\k<q>$`, "bb", "ba"},
	{`^(?:(a)|b)*\1$`, "ab", "aba"},
	{`^(?=(a+?))\1b`, "ab", "aab"},
	{`(?<=\1(ab))c`, "ababc", "baabc"},
	{`^(a*)*b\1$`, "aba", "ab"},
	{`^(?i:(é)\1\W)a`, "éÉ a", "éÉsa"},
	{`(?m:^b$)(?s:.)`, "a\rb\n", "ab\n"},
	{`^\p{Emoji_Presentation}\P{Any}?$`, "😀", "1"},
	{`^[\p{Script=Greek}\p{scx=Hira}\p{Zl}]+\P{Zl}$`, "αー\u2028a", "aa"},
	{`^\uD83D\uDE00\u{1F600}\x41\cJ\0[\b]$`, "😀😀A\n\x00\b", "😀"},
	{`^\s+$`, "\v\u00a0\ufeff", "\u0085"},
	{`^.$`, "😀", "\r"},
	{`^a$`, "a", "a\n"},
	{`\bé`, "aé", " é"},
	{`^[^]a?[b]?$`, "\n", ""},
	{`^[\w-.]\_\-{a}]$`, "-_-{a}]", ",_-{a}]"},
	{`^.{2,65535}$`, "ab", "a"},
	// Only Go accepts the remaining expressions, or gives them this meaning.
	{`(?i)\Aab{1,2}\z`, "AB", "Aabz"},
	{`^[[:alpha:]]$`, "b", "a]"},
	{`^[^][]+$`, "ab", "a["},
	{`^[^]a]$`, "b", "ba]"},
	{`^(?P<n>\pL)\p{Greek}\x{41}\Q.\E\101$`, "éαA.A", "éαAxA"},
}

func TestMatch(t *testing.T) {
	for _, c := range examples {
		for text, want := range map[string]bool{c.match: true, c.mismatch: false} {
			if got, err := match(c.pattern, text, unlimited); got != want || err != nil {
				t.Errorf("%s on %q: got %v, %v", c.pattern, text, got, err)
			}
		}
	}
}

func TestInvalidSyntaxIsRejected(t *testing.T) {
	for pattern := range strings.FieldsSeq(`( ) [a \ a++ * a{2,1} [b-a] \1 \k \k<a> \p{Nope} \u{110000} \Z (?>a) (?=a)[[:alpha:]]`) {
		if _, err := Parse(pattern, budget(MaxParseSteps)); err == nil || errors.Is(err, ErrTooComplex) {
			t.Errorf("%s: got %v", pattern, err)
		}
	}
}

func TestWorkIsLinearOrReported(t *testing.T) {
	text := strings.Repeat("a", 10_000) + "!"
	for pattern, want := range map[string]error{
		`^(a+)+$`: nil, `(a|aa)*b`: nil, `^.{1,1000}$`: nil, `^(?:\p{L}+\s?)*$`: nil,
		strings.Repeat("(", 20) + "b" + strings.Repeat(")+", 20): nil,
		`.{1,1000}b`: ErrTooComplex, `(?:(?:){99999}){99999999999}`: ErrTooComplex, `(a{999}){999}`: ErrTooComplex,
	} {
		if got, err := match(pattern, text, budget(50*len(text))); got || !errors.Is(err, want) {
			t.Errorf("%s: got %v, %v; want the error %v", pattern, got, err, want)
		}
	}
}

func TestStoppedMatchIsNotTheEndOfTheText(t *testing.T) {
	if got, err := match(`^a*$`, strings.Repeat("a", 1_000)+"b", budget(500)); got || !errors.Is(err, ErrTooComplex) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestBacktrackingIsBounded(t *testing.T) {
	text := strings.Repeat("a", 10_000) + "!"
	for pattern, want := range map[string]error{
		`^(?:(?!b)\w)*$`:     nil,
		`^a{1,20000}$`:       nil,
		`^(?!(a+)+\1$)`:      ErrTooComplex, // exceeds the timeout
		`^(?:a(){50})*\1b`:   ErrTooComplex, // exceeds the stack
		`^(?:(?=(a)*).)*\1b`: ErrTooComplex, // keeps a quadratic number of captures
		// regexp2 would need exponential time to optimize this expression.
		`^(?=b)` + strings.Repeat("(?:", 60) + "a*" + strings.Repeat("|b*)+?c*", 60): nil,
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got, err := match(pattern, text, unlimited)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; got || !errors.Is(err, want) || allocated > 32<<20 {
			t.Errorf("%s: got %v, %v with %d bytes; want the error %v", pattern, got, err, allocated, want)
		}
	}
}

// FuzzMatch compares the two translations with each other, and the translation of Go's syntax with
// Go's regexp package.
func FuzzMatch(f *testing.F) {
	for _, c := range examples {
		f.Add(c.pattern, c.match)
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		parsed, err := Parse(pattern, unlimited)
		if err != nil {
			return
		}
		check := func(s *Syntax, want bool) {
			p, err := s.Compile(250_000, budget(5_000_000))
			if err != nil {
				return
			}
			if got, err := finish(p, text, budget(5_000_000)); err == nil && got != want {
				t.Errorf("got %v (Go's syntax: %v)", got, s.isGo)
			}
		}
		if want, err := match(pattern, text, budget(5_000_000)); err == nil && !parsed.isGo {
			parsed.needsBacktracking = true
			check(parsed, want)
		}
		if re, err := syntax.Parse(pattern, syntax.Perl); err == nil {
			check(&Syntax{root: fromGo(re), isGo: true}, regexp.MustCompile(pattern).MatchString(text))
		}
	})
}

func TestLargeClassesCostMore(t *testing.T) {
	var members []rune
	for i := range rune(5_000) {
		members = append(members, 0x4e00+2*i)
	}
	for class, want := range map[string]error{"b": nil, string(members): ErrTooComplex} {
		if _, err := match("["+class+"]", strings.Repeat("a", 1_000), budget(8_000)); !errors.Is(err, want) {
			t.Errorf("class of %d bytes: got %v, want %v", len(class), err, want)
		}
	}
}
