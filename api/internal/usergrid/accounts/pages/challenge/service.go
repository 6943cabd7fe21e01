package challenge

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

// ServiceConfig configures an external CAPTCHA service. The service must be compatible with
// reCAPTCHA's siteverify API.
type ServiceConfig struct {
	PublicKey  string `key:"recaptcha-public-key,noflag" help:"the reCAPTCHA site key for password reset requests"`
	PrivateKey string `key:"recaptcha-private-key,noflag" help:"the reCAPTCHA secret key"`

	VerifyURL string        // URL of the siteverify endpoint
	ScriptURL string        // URL of the widget's script
	Class     string        // CSS class of the element that the widget renders into
	Sources   []string      // script and frame sources to allow in the content security policy
	Timeout   time.Duration // timeout for one verification request
}

// DefaultServiceConfig returns the configuration for Google reCAPTCHA with the given keys.
func DefaultServiceConfig(publicKey, privateKey string) ServiceConfig {
	return ServiceConfig{
		PublicKey:  publicKey,
		PrivateKey: privateKey,
		VerifyURL:  "https://www.google.com/recaptcha/api/siteverify",
		ScriptURL:  "https://www.google.com/recaptcha/api.js",
		Class:      "g-recaptcha",
		Sources: []string{
			"https://www.google.com/recaptcha/", "https://www.gstatic.com/recaptcha/", "https://recaptcha.google.com/recaptcha/",
		},
		Timeout: 5 * time.Second,
	}
}

const (
	// maxResponse is the maximum length of a widget's response token, in bytes.
	maxResponse = 8 << 10
	// maxVerdict is the maximum size of a verification response, in bytes.
	maxVerdict = 64 << 10
)

// Service is a CAPTCHA that an external service presents and verifies. It is safe for concurrent
// use.
type Service struct {
	cfg    ServiceConfig
	client *http.Client
}

// NewService validates cfg and returns a Service. The configuration must include the public and the
// private key. NewService sends no requests.
func NewService(cfg ServiceConfig) (*Service, error) {
	if cfg.PublicKey == "" {
		return nil, fmt.Errorf("challenge: missing public key for CAPTCHA service")
	}
	if cfg.PrivateKey == "" {
		return nil, fmt.Errorf("challenge: missing private key for CAPTCHA service")
	}
	if cfg.Timeout <= 0 {
		return nil, fmt.Errorf("challenge: CAPTCHA service timeout must be positive (got %v)", cfg.Timeout)
	}
	if cfg.Class == "" {
		return nil, fmt.Errorf("challenge: missing CSS class for CAPTCHA widget")
	}
	for _, address := range append([]string{cfg.VerifyURL, cfg.ScriptURL}, cfg.Sources...) {
		if err := checkURL(address); err != nil {
			return nil, fmt.Errorf("challenge: invalid CAPTCHA service URL: %w", err)
		}
	}
	cfg.Sources = slices.Clone(cfg.Sources)
	return &Service{cfg, &http.Client{
		// Disable keep-alives so that a Service does not need to be closed. Verification requests
		// are too rare to benefit from connection reuse.
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, TLSHandshakeTimeout: cfg.Timeout,
			MaxResponseHeaderBytes: 32 << 10, MaxConnsPerHost: 64,
		},
		Timeout: cfg.Timeout,
		// Do not follow redirects, because the request body contains the private key.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// checkURL verifies that a URL is safe to include in a content security policy, which does not
// allow user information, whitespace, commas or semicolons.
func checkURL(address string) error {
	if !isHTTPURL(address) {
		return fmt.Errorf("%q is not a valid HTTP or HTTPS URL", address)
	}
	if !regexp.MustCompile(`^[A-Za-z0-9:/?=&._~%\[\]-]+$`).MatchString(address) {
		return fmt.Errorf("URL %q contains a character that must be escaped", address)
	}
	return nil
}

// isHTTPURL reports whether address is an HTTP or HTTPS URL with a host and no user information.
func isHTTPURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	isHTTP := u.Scheme == "https" || u.Scheme == "http"
	return isHTTP && u.Host != "" && u.User == nil
}

// Widget returns the service's widget.
func (s *Service) Widget() *Widget {
	return &Widget{Script: s.cfg.ScriptURL, Class: s.cfg.Class, SiteKey: s.cfg.PublicKey, Sources: slices.Clone(s.cfg.Sources)}
}

// Check verifies a solution with the service. It returns an IllegalArgument error if the service
// rejects the solution. If the service is unavailable or rejects the keys, Check fails closed with
// an Overloaded error.
func (s *Service) Check(ctx context.Context, solution string) error {
	if strings.TrimSpace(solution) == "" || len(solution) > maxResponse {
		return incorrect()
	}
	verdict, err := s.verify(ctx, solution)
	if err != nil {
		return fault.Wrap(fmt.Errorf("verify CAPTCHA at %s: %w", s.cfg.VerifyURL, err), fault.Overloaded, "CAPTCHA verification is temporarily unavailable; try again later")
	}
	if !verdict {
		return incorrect()
	}
	return nil
}

// incorrect returns an IllegalArgument error whose message starts with "Incorrect Captcha", which
// clients match on.
func incorrect() error {
	return fault.New(fault.IllegalArgument, "Incorrect Captcha. Please try again.")
}

func (s *Service) verify(ctx context.Context, response string) (bool, error) {
	form := url.Values{"secret": {s.cfg.PrivateKey}, "response": {response}}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.cfg.VerifyURL, strings.NewReader(form.Encode()))
	if err != nil {
		return false, err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	req.Header.Set("Accept", "application/json")
	res, err := s.client.Do(req)
	if err != nil {
		return false, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return false, fmt.Errorf("unexpected HTTP status %d", res.StatusCode)
	}
	var verdict struct {
		Success bool       `json:"success"`
		Errors  [16]string `json:"error-codes"` // Further codes are skipped.
	}
	if err := json.NewDecoder(io.LimitReader(res.Body, maxVerdict)).Decode(&verdict); err != nil {
		return false, fmt.Errorf("decode verification response: %w", err)
	}
	if !verdict.Success && slices.ContainsFunc(verdict.Errors[:], func(e string) bool { return strings.HasSuffix(e, "-input-secret") }) {
		return false, fmt.Errorf("CAPTCHA service rejected the private key: %q", slices.DeleteFunc(verdict.Errors[:], func(e string) bool { return e == "" }))
	}
	return verdict.Success, nil
}
