// Package emailaddress changes, proves and releases the email addresses of accounts.
package emailaddress
