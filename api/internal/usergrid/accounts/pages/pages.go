package pages

import (
	"context"
	"fmt"
	"html/template"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
)

// Challenge is a CAPTCHA that protects a form against automated submissions. Package challenge
// provides implementations.
type Challenge interface {
	// Issue returns a new CAPTCHA for a form with the given purpose.
	Issue(purpose string) challenge.Question
	// Check verifies a solution. Any error that it returns is safe to display to the client.
	Check(ctx context.Context, purpose string, solution challenge.Solution) error
}

// Config configures a [Site]. All fields are required.
type Config struct {
	Keys         auth.SigningKeys // keys for signing forms; must be the same on all nodes
	Now          func() time.Time // returns the current time
	FormLifetime time.Duration    // time allowed for submitting a form
	Challenge    Challenge        // CAPTCHA for the forms that send email
}

// DefaultConfig returns the default configuration for keys: forms are valid for one hour, and forms
// that send email have an arithmetic CAPTCHA.
func DefaultConfig(keys auth.SigningKeys) Config {
	arithmetic, err := challenge.NewArithmetic(challenge.DefaultConfig(keys))
	if err != nil {
		panic(err) // This is unreachable, because the default configuration is valid.
	}
	return Config{Keys: keys, Now: time.Now, FormLifetime: time.Hour, Challenge: arithmetic}
}

// Site renders pages and verifies their forms. It is safe for concurrent use.
type Site struct {
	cfg       Config
	templates map[string]*template.Template
	style     template.CSS
	branding  wire.Branding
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
	s := &Site{cfg: cfg}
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

// Purpose identifies a kind of form. CSRF tokens and CAPTCHA solutions are valid only for the
// purpose that they were issued for.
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
func (s *Site) CheckSolution(ctx context.Context, solution challenge.Solution) error {
	return s.cfg.Challenge.Check(ctx, string(ForReset), solution)
}
