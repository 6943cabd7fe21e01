package pages

import (
	"context"
	"fmt"
	"html/template"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/internal/fault"
)

// Challenge is a CAPTCHA that protects a form against automated submissions. Package challenge
// provides implementations.
type Challenge interface {
	// Widget returns the widget that a form displays, or nil if there is none.
	Widget() *challenge.Widget
	// Check verifies a solution. It returns an IllegalArgument error if the solution is wrong.
	Check(ctx context.Context, solution string) error
}

// Config configures a [Site]. All fields are required.
type Config struct {
	Keys         auth.SigningKeys // keys for signing forms; must be the same on all nodes
	Now          func() time.Time // returns the current time
	FormLifetime time.Duration    // time allowed for submitting a form
	Challenge    Challenge        // CAPTCHA for the forms that send email
}

// DefaultConfig returns the default configuration for keys: forms are valid for one hour, and have
// no CAPTCHA.
func DefaultConfig(keys auth.SigningKeys) Config {
	return Config{Keys: keys, Now: time.Now, FormLifetime: time.Hour, Challenge: challenge.None{}}
}

// Site renders pages and verifies their forms. It is safe for concurrent use.
type Site struct {
	cfg       Config
	templates map[string]*template.Template
	style     template.CSS
	branding  wire.Branding
	locale    func() locale.Locale // selects the language when a page is rendered
}

// New returns a Site, or an error if cfg is invalid.
func New(cfg Config) (*Site, error) {
	if cfg.Now == nil {
		return nil, fmt.Errorf("pages: Config.Now is required")
	}
	if cfg.FormLifetime < time.Minute {
		return nil, fmt.Errorf("pages: form lifetime must be at least 1m (got %v)", cfg.FormLifetime)
	}
	if cfg.Challenge == nil {
		return nil, fmt.Errorf("pages: Config.Challenge is required; use challenge.None to disable the CAPTCHA")
	}
	s := &Site{cfg: cfg, locale: func() locale.Locale { return locale.Locale{} }}
	return s, s.load()
}

// Visit holds the parts of an HTTP request that pages and forms depend on. Header values are
// unmodified, and empty if the header is absent.
type Visit struct {
	BaseURL     string // public base URL of the API, which determines the expected origin and whether cookies are Secure
	Path        string // request path, without the query
	Cookie      string // Cookie header
	Origin      string // Origin header
	FetchSite   string // Sec-Fetch-Site header
	ContentType string // original Content-Type header; used only for form submissions
}

// Page is a rendered page.
type Page struct {
	Status int
	Header []Header // response headers, with unique names
	Body   []byte
}

// Header is an HTTP response header, such as Content-Type.
type Header struct{ Name, Value string }

// Purpose identifies a kind of form. A CSRF token is valid only for the purpose that it was issued
// for.
type Purpose string

// These constants identify the kinds of form.
const (
	ForSignIn   Purpose = "sign-in"
	ForReset    Purpose = "reset"    // purpose of the ResetRequest and ResetAccount forms
	ForPassword Purpose = "password" // purpose of the SetPassword and ProveAddress forms
	ForLink     Purpose = "link"     // purpose of the LinkForm form
)

var purposes = []Purpose{ForSignIn, ForReset, ForPassword, ForLink}

// CheckSolution verifies the CAPTCHA solution of a form that requests a password reset. It
// returns an IllegalArgument error if the solution is wrong.
func (s *Site) CheckSolution(ctx context.Context, solution string) error {
	err := s.cfg.Challenge.Check(ctx, solution)
	if fault.Is(err, fault.IllegalArgument) {
		return newMessage("captcha.incorrect").Err()
	}
	return err
}
