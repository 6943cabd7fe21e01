// Package email renders the emails about accounts and organizations, and delivers them to an SMTP
// server, a directory or the log.
//
// A [Message] is the payload of a durable task. It holds a template key, the recipients and the
// variable values, but no rendered text. [Templates] renders the subject, text part and HTML part
// at send time, so template changes also apply to queued messages. The operator can override the
// built-in templates with a directory of files. Many emails contain a link for the recipient to
// follow, for example to reset a password.
//
// A message to an application's user can carry a [Branding], with the application's name and its
// own template as they were when the message was queued.
//
// To add a kind of email, add its key and variables to kinds.go, its three files to templates/ and
// its row to docs/operations/smtp.md. Applications can customize it if its key starts with "user-".
// Name the variable for a one-time code "code", so that templates must show it in the body and
// cannot show it in the subject.
//
// A [Sender] renders and delivers messages. There are three implementations, all safe for
// concurrent use:
//
//   - [SMTP] sends a separate email to each recipient over one connection. It authenticates with a
//     password, or with tokens that it obtains as [OAuthConfig] specifies.
//   - [Spool] writes the same emails to files for another program to pick up.
//   - [Log] writes the email's subject to the log. On a loopback server it adds the link, so that
//     development needs no SMTP server.
//
// The package guarantees the following:
//
//   - Delivery is at least once: if it is unknown whether the server accepted an email, the email
//     is reported as undelivered. The Message-ID is derived from the message's ID and the
//     recipient, so duplicates can be detected.
//   - An error identifies the recipients that failed and whether each failure is permanent.
//     [Remaining] returns the message to retry.
//   - Variable values cannot inject headers, recipients or markup.
//   - With a server template, the text part ends with the link, because clients treat everything
//     after the last "token=" as the token.
//   - A [Branding] applies only to emails to application users, and never changes the sender.
//
// The caller decides when to send and when to retry.
package email
