package challenge

import (
	"context"

	"github.com/trellisdb/trellis/internal/fault"
)

// Form field names. They match reCAPTCHA v1 for compatibility with existing clients.
const (
	ChallengeField = "recaptcha_challenge_field"
	ResponseField  = "recaptcha_response_field"
)

// Question is the CAPTCHA that a form displays. The zero value displays nothing.
type Question struct {
	Seal   string  // signed token that identifies the problem; sent in the hidden ChallengeField input
	Prompt string  // label of the ResponseField input; if empty, the input is omitted
	Widget *Widget // external service's widget, or nil
}

// Widget describes how to embed an external CAPTCHA service in a page.
type Widget struct {
	Script  string   // URL of the widget's script
	Class   string   // CSS class of the element that the script renders into
	SiteKey string   // public site key
	Sources []string // sources to allow in the page's content security policy
}

// Solution holds the CAPTCHA fields of a submitted form.
type Solution struct{ Challenge, Response string }

// SolutionOf reads the CAPTCHA fields from request parameters, accepting all the parameter names
// that clients use.
func SolutionOf(param func(name string) (string, error)) (Solution, error) {
	var a Solution
	for _, field := range []struct {
		value *string
		names []string
	}{
		{&a.Challenge, []string{ChallengeField, "recaptcha_challenge"}},
		{&a.Response, []string{ResponseField, "recaptcha_response", "g-recaptcha-response"}},
	} {
		for _, name := range field.names {
			v, err := param(name)
			if err != nil {
				return Solution{}, err
			}
			if v != "" {
				*field.value = v
				break
			}
		}
	}
	return a, nil
}

// None disables the CAPTCHA.
type None struct{}

// Issue returns the zero value, which displays nothing.
func (None) Issue(string) Question { return Question{} }

// Check always returns nil.
func (None) Check(context.Context, string, Solution) error { return nil }

// incorrect returns an IllegalArgument error whose message starts with "Incorrect Captcha", which
// clients match on.
func incorrect(suffix string) error {
	return fault.New(fault.IllegalArgument, "Incorrect Captcha%s", suffix)
}
