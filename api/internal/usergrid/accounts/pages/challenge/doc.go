// Package challenge provides CAPTCHAs that protect public forms against scripts. There are two
// kinds: a built-in arithmetic problem, and a widget from an external service such as reCAPTCHA,
// which requires API keys.
//
// [Arithmetic] needs no external service and no storage. Each problem has a seal, a token signed
// with an HMAC of its purpose and expiry, so every node of the cluster can verify the solution. A
// solution can be used once, before it expires. However, each node tracks only a bounded number of
// the solutions that it has verified itself, so a solution may be accepted again by another node or
// after eviction.
//
// Arithmetic stops generic scripts, but not a script written to solve it. Other packages limit the
// number of emails that an account receives.
//
// The package has no knowledge of HTML or routes; package pages renders the CAPTCHAs.
package challenge
