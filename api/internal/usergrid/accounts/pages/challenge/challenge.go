package challenge

import "context"

// Widget describes how to embed an external CAPTCHA service in a page.
type Widget struct {
	Script  string   // URL of the widget's script
	Class   string   // CSS class of the element that the script renders into
	SiteKey string   // public site key
	Sources []string // sources to allow in the page's content security policy
}

// SolutionOf returns the widget's response from request parameters, accepting all the parameter
// names that clients use.
func SolutionOf(param func(name string) (string, error)) (string, error) {
	for _, name := range []string{"recaptcha_response_field", "recaptcha_response", "g-recaptcha-response"} {
		solution, err := param(name)
		if err != nil {
			return "", err
		}
		if solution != "" {
			return solution, nil
		}
	}
	return "", nil
}

// None disables the CAPTCHA.
type None struct{}

// Widget returns nil.
func (None) Widget() *Widget { return nil }

// Check always returns nil.
func (None) Check(context.Context, string) error { return nil }
