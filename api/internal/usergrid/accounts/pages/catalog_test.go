package pages

import (
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/net/html"

	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// translatedSite returns a Site in Arabic. The text of each message is text and its placeholders.
func translatedSite(t testing.TB, b wire.Branding, text string) *Site {
	messages := map[string]string{}
	for key, source := range Catalog() {
		messages[key] = text + strings.Join(placeholder.FindAllString(source, -1), " ")
	}
	catalog := locale.NewCatalog("ar", map[string]map[string]string{"ar": messages})
	return newSite(t, new(clock), widgetChallenge(t)).WithBranding(b, func() locale.Locale { return catalog.Select() })
}

// everyVariant renders the pages of [everyPage], and each optional part and kind of error. All of
// its input consists of digits.
func everyVariant(t testing.TB, s *Site) []Page {
	var v Visit
	in := SignIn{
		Target: target(t, "https://192.0.2.1/"), Notice: ResetLinkSent, Providers: []Provider{{"1", "1"}},
		SignUp: true, ForgotPassword: true, EmailCode: true, PasskeyOptions: "{}",
	}
	profile := []ProfileField{{Name: "1", Label: "1"}, {Name: "2", Label: "2", IsBoolean: true}, {Name: "3", Label: "3", Choices: []Choice{{Text: "4"}}}}
	all := []Page{
		s.SignIn(v, in), s.ForgotPassword(v, in), s.SignUp(v, SignUp{SignIn: in, Profile: profile}),
		s.SecondFactor(v, SecondFactor{}), s.SecondFactor(v, SecondFactor{Setup: &Authenticator{}}), s.SecondFactor(v, SecondFactor{RecoveryCodes: []string{"1"}}),
		s.Passwordless(v, Passwordless{EmailToken: "1"}), s.Passwordless(v, Passwordless{SignIn: in, PasskeyToken: "1"}),
		s.LinkForm(v, LinkForm{Account: "1"}), s.LinkForm(v, LinkForm{Subject: Organization}), s.LinkForm(v, LinkForm{Confirm: true, OfferProof: true}),
		s.SetPassword(v, SetPassword{Proves: true, NeedsCode: true, OfferKeep: true, Stranger: true, Profile: profile}),
		s.ProveAddress(v, ProveAddress{ReleaseOnly: true}), s.ResetAccount(v, ResetAccount{}),
		s.AccountCreated(), s.PasswordSet("https://192.0.2.1/"), s.RedirectRejected(""), s.Activated(User, "1"),
	}
	for name, p := range everyPage(s, v, "1") {
		if name != "activated" { // It has the name of an account.
			all = append(all, p)
		}
	}
	failures := []error{
		password.Policy{MinLength: 9, MinUppercase: 1, MinDigits: 2, MinSpecial: 1, MaxBytes: 1}.Check("ab"),
		s.VerifyForm(Visit{FetchSite: "cross-site"}, ForSignIn, ""), s.CheckSolution(t.Context(), ""), os.ErrClosed,
	}
	for _, code := range []fault.Code{fault.IllegalArgument, fault.Duplicate, fault.PasswordReused, fault.MFARequired, fault.MFAInvalidCode, fault.TooManyRequests} {
		for _, property := range []string{"", "username", "email", "password", "1"} {
			failures = append(failures, fault.New(code, "English").WithProperty(property))
		}
	}
	for _, err := range failures {
		all = append(all, s.SignUp(v, SignUp{SignIn: SignIn{Message: ErrorMessage(err), Status: http.StatusBadRequest}}))
	}
	return all
}

// readableText returns the text of a page that a user can see or hear.
func readableText(t testing.TB, p Page) string {
	var b strings.Builder
	for _, e := range parsed(t, p) {
		for _, name := range []string{"alt", "title", "placeholder", "aria-label"} {
			b.WriteString(e.attr(name) + " ")
		}
		for child := range e.ChildNodes() {
			if child.Type == html.TextNode && e.Data != "style" && e.Data != "script" {
				b.WriteString(child.Data + " ")
			}
		}
	}
	return b.String()
}

func TestTranslatedPagesHaveNoEnglish(t *testing.T) {
	const home = "https://192.0.2.1/"
	for _, branding := range []wire.Branding{{}, {LogoURL: home, HomeURL: home}, {Name: "1", HomeURL: home}} {
		for _, p := range everyVariant(t, translatedSite(t, branding, "نص")) {
			text := readableText(t, p)
			if words := regexp.MustCompile(`[A-Za-z$]+`).FindAllString(text, -1); words != nil {
				t.Errorf("page has untranslated text: %q", words)
			}
			root := parsed(t, p)[0]
			if root.attr("lang") != "ar" || root.attr("dir") != "rtl" || p.get("Content-Language") != "ar" {
				t.Errorf("attributes %v, headers %v", root.Attr, p.Header)
			}
		}
	}
}

func TestTranslationsAreEscaped(t *testing.T) {
	plain := translatedSite(t, wire.Branding{}, "x")
	hostile := translatedSite(t, wire.Branding{}, strings.Join(injections(), " "))
	count := func(s *Site) (nodes int) {
		for _, p := range everyVariant(t, s) {
			for _, e := range parsed(t, p) {
				nodes += 1 + len(e.Attr)
			}
		}
		return nodes
	}
	if got, want := count(hostile), count(plain); got != want {
		t.Errorf("got %d elements and attributes, want %d", got, want)
	}
}

// TestCatalogMatchesSource verifies that the code and the templates use exactly the catalog's keys.
func TestCatalogMatchesSource(t *testing.T) {
	code, _ := filepath.Glob("*.go") // The patterns are valid.
	templates, _ := filepath.Glob("templates/*.html")
	unused := Catalog()
	for _, name := range append(code, templates...) {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range regexp.MustCompile(`"([a-z][a-zA-Z]+\.[a-z][a-zA-Z]+)"`).FindAllStringSubmatch(string(source), -1) {
			if english()[match[1]] == "" {
				t.Errorf("%s uses the unknown key %s", name, match[1])
			}
			delete(unused, match[1])
		}
	}
	if len(unused) > 0 {
		t.Errorf("unused messages: %v", unused)
	}
	for key, text := range Catalog() {
		if err := CheckTranslation(key, text); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func FuzzCheckTranslation(f *testing.F) {
	f.Add("signIn.intro", "${site} ${site")
	f.Add("field.a.label", "{{a}}")
	f.Fuzz(func(t *testing.T, key, text string) {
		if CheckTranslation(key, text) != nil {
			return
		}
		for _, name := range placeholder.FindAllString(english()[key], -1) {
			text = strings.ReplaceAll(text, name, "x")
		}
		if strings.Contains(text, "${") {
			t.Errorf("%s: a placeholder remains in %q", key, text)
		}
	})
}

func TestEveryChangeIsTranslated(t *testing.T) {
	for key, source := range Catalog() {
		if !strings.HasPrefix(key, "change.") {
			continue
		}
		translation := key + placeholder.FindString(source)
		selected := locale.NewCatalog("fr", map[string]map[string]string{"fr": {key: translation}}).Select()
		got := TranslateChange(selected, placeholder.ReplaceAllString(source, "value"))
		if want := placeholder.ReplaceAllString(translation, "value"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
