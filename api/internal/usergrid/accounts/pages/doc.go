// Package pages renders the HTML pages for sign-in, sign-up, password reset, activation and
// confirmation, and protects their forms against cross-site request forgery (CSRF).
//
// Unless it has a CAPTCHA, a page loads only the application's logo and works
// without JavaScript. A strict content security policy blocks all other content, and html/template
// escapes all client input.
//
// # Text
//
// All text comes from the English catalog in messages.json, or from the application's translation
// of it. Applications store translations by key, so keys and placeholder names must not change.
// Clients search the English pages for phrases such as "invalid token", so do not reword them.
//
// # Forms
//
// A form posts to its own URL without the query, so the token of an email link does not appear in
// the URL of the next page. Each form contains a CSRF token, which is an HMAC of the form's
// purpose, path and expiry and of a random cookie value. The cookie is HttpOnly, SameSite=Lax
// and limited to the API's host. Any node can verify the token without stored state. Reloading
// a page or opening it in a second tab reuses the cookie value, so forms that are already open stay
// valid.
//
// [Site.VerifyForm] applies these rules in order:
//
//   - A request with a JSON content type is accepted, because another site can send one only after
//     a CORS preflight, which the API handles. A JSON body with any other content type is treated
//     as a form.
//   - A request that the browser marks as cross-site is rejected. This means a Sec-Fetch-Site value
//     other than same-origin or none, or an Origin with a different host. The Origin "null" is
//     ignored, because browsers send it under the no-referrer policy of these pages.
//   - A request with Sec-Fetch-Site, Origin or the cookie comes from a browser, and must have a
//     token that matches the cookie.
//   - Any other request is accepted, because it does not come from a browser. SDKs, curl and tests
//     need to send only the documented fields.
//
// # Security properties
//
// For the sign-in form, the token prevents login CSRF, in which another site signs the browser in
// to the attacker's account. The form that sets a password is authorized by the secret in its email
// link, so the CSRF token only stops another site from submitting a link of its own. The reset
// request form only sends an email, which any client can also request directly.
//
// The cookie is not tied to a session, so an attacker who can set cookies (from a sibling domain,
// or on a network without TLS) can supply a matching cookie and token. With TLS, the __Host-
// cookie prefix blocks both.
//
// The package has no knowledge of routes, email tokens or entities, and does not log. Rendering
// never fails.
package pages
