// Package challenge verifies the CAPTCHA of an external service such as reCAPTCHA, which protects
// password reset requests if the operator configures API keys. With or without it, other packages
// limit the number of emails that an account receives and that a client can request.
//
// The package has no knowledge of HTML or routes; package pages renders the widget.
package challenge
