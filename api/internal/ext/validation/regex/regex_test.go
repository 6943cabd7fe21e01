package regex

import (
	"errors"
	"regexp"
	"regexp/syntax"
	"strings"
	"testing"
)

func budget(steps int) StepMeter {
	return func(n int) bool {
		steps -= n
		return steps >= 0
	}
}

func run(parsed *Syntax, text string, steps int) (bool, error) {
	p, err := parsed.Compile(250_000, budget(5_000_000))
	if err != nil {
		return false, err
	}
	return new(Matcher).Match(p, []byte(text), budget(steps))
}

func match(pattern, text string, steps int) (bool, error) {
	parsed, err := Parse(pattern, budget(MaxParseSteps))
	if err != nil {
		return false, err
	}
	return run(parsed, text, steps)
}

var examples = []struct{ pattern, match, mismatch string }{
	{`^(?=.*\d)(?!.*\s).{4,}$`, "abc1", "ab 1"},
	{`é(?=.*(?<!a+)\d$)(?!b+)`, "ébéc1", "ébéca1"},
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
			if got, err := match(c.pattern, text, 100_000); got != want || err != nil {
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
		`^(a+)+$`: nil, `(a|aa)*b`: nil, `^(?=(a*)*$)`: nil, `^(?:(?!b)\w)*$`: nil, `^a{1,20000}$`: nil,
		strings.Repeat("(", 20) + "b" + strings.Repeat(")+", 20): nil,
		`^(a+)+\1$`: ErrTooComplex, `^(?!(a+)+\1$)`: ErrTooComplex, `(?=.*b)`: nil, `(?<=b.*)`: nil, `(?=.*!)(?!.*!)`: nil, `^(?=.{500,})b`: nil,
		`^(?:a()()()()()()()())*\1`: ErrTooComplex, `(?:(?:){99999}){99999999999}`: ErrTooComplex, `(a{999}){999}`: ErrTooComplex,
	} {
		if got, err := match(pattern, text, 50*len(text)); got || !errors.Is(err, want) {
			t.Errorf("%s: got %v, %v; want the error %v", pattern, got, err, want)
		}
	}
}

// FuzzMatch compares the NFA with Go's regexp package and with the backtracking matcher.
func FuzzMatch(f *testing.F) {
	for _, c := range examples {
		f.Add(c.pattern, c.match)
	}
	f.Fuzz(func(t *testing.T, pattern, text string) {
		const steps = 100_000
		want, err := match(pattern, text, steps)
		if err != nil {
			return
		}
		if parsed, err := parseECMAScript(pattern); err == nil && !parsed.prefersGo {
			parsed.groups = 1 + int32(len(pattern))
			if got, err := run(parsed, text, steps); err == nil && got != want {
				t.Errorf("backtracking returned %v", got)
			}
		}
		if re, err := syntax.Parse(pattern, syntax.Perl); err == nil {
			if got, err := run(&Syntax{root: fromGo(re)}, text, steps); err == nil && got != regexp.MustCompile(pattern).MatchString(text) {
				t.Errorf("got %v, unlike Go", got)
			}
		}
	})
}

func TestLargeClassesCostMore(t *testing.T) {
	var members []rune
	for i := range rune(5_000) {
		members = append(members, 0x4e00+2*i)
	}
	for class, want := range map[string]error{"b": nil, string(members): ErrTooComplex} {
		if _, err := match("["+class+"]", strings.Repeat("a", 1_000), 4_000); !errors.Is(err, want) {
			t.Errorf("class of %d bytes: got %v, want %v", len(class), err, want)
		}
	}
}
