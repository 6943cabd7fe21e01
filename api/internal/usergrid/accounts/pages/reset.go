package pages

// ResetRequest holds the data for the form that requests a password reset by email address or
// username.
type ResetRequest struct {
	Email   string  // previously entered email address or username
	Message Message // optional alert text
	Status  int     // HTTP status; 0 means 200
}

// ResetRequest renders the reset request form, which has an email field and the CAPTCHA, if one
// is configured.
func (s *Site) ResetRequest(v Visit, d ResetRequest) Page {
	return s.render(v, pageSpec{
		template: "reset", status: d.Status, title: "reset.title", message: d.Message,
		purpose: ForReset, hasChallenge: true, data: resetForm{Ask: true, Email: d.Email},
	})
}

// ResetAccount holds the data for the form that requests a password reset for the account in the
// URL.
type ResetAccount struct {
	Email   string  // account's full email address, which the page masks
	Message Message // optional alert text
	Status  int     // HTTP status; 0 means 200
}

// ResetAccount renders the reset request form for a known account, which has no text fields.
func (s *Site) ResetAccount(v Visit, d ResetAccount) Page {
	return s.render(v, pageSpec{
		template: "reset", status: d.Status, title: "reset.title", message: d.Message,
		purpose: ForReset, hasChallenge: true, data: resetForm{Email: MaskEmail(d.Email)},
	})
}

// resetForm is the template data for both [ResetRequest] and [ResetAccount].
type resetForm struct {
	Ask   bool // whether the form has an input for the email address
	Email string
}

// SetPassword holds the data for the form that sets a new password.
type SetPassword struct {
	Token    string // token from the email link, sent back in a hidden field
	Username string // hidden username for the browser's password manager
	// Proves is true if the form was opened from an address verification link. Such a form also
	// accepts the account's current password instead of a new one.
	Proves    bool
	NeedsCode bool           // whether to ask for a code of the second factor
	OfferKeep bool           // whether the owner can keep passkeys and providers
	Stranger  bool           // whether to offer removing the address from the account
	Profile   []ProfileField // properties that a new account requires
	Message   Message        // optional alert text, such as a password policy violation
	Status    int            // HTTP status; 0 means 200
}

// SetPassword renders the new password form, which has the fields token, password1 and password2.
// Browsers also submit username, which is ignored.
func (s *Site) SetPassword(v Visit, d SetPassword) Page {
	return s.render(v, pageSpec{
		template: "password", status: d.Status, title: "reset.title", message: d.Message,
		purpose: ForPassword, profile: d.Profile, data: d,
	})
}

// ProveAddress holds the data for the page on which the recipient of a verification link confirms
// or denies owning the account.
type ProveAddress struct {
	Token       string         // token from the email link, sent back in a hidden field
	Stranger    bool           // whether to offer removing the address from the account
	ReleaseOnly bool           // whether that is the only choice
	Profile     []ProfileField // properties that a new account requires
	NeedsCode   bool           // whether to ask for a code of the second factor
	Message     Message        // optional alert text
}

// ProveAddress renders the address verification page. The page has a form that verifies the
// address, with the fields "token" and "password". It may also have a second form that removes the
// address from the account.
func (s *Site) ProveAddress(v Visit, d ProveAddress) Page {
	return s.render(v, pageSpec{template: "address", title: "address.title", message: d.Message, purpose: ForPassword, profile: d.Profile, data: d})
}

// AddressVerified renders the page that confirms the verification of an email address.
func (s *Site) AddressVerified() Page {
	return s.notice(notice{Title: "address.doneTitle", Text: newMessage("address.done")})
}

// AddressRemoved renders the page that confirms the removal of an email address from an account.
func (s *Site) AddressRemoved() Page {
	return s.notice(notice{Title: "release.doneTitle", Text: newMessage("release.done")})
}

// AccountCreated renders the page that confirms the move of an email address to a new account.
func (s *Site) AccountCreated() Page {
	return s.notice(notice{Title: "release.createdTitle", Text: newMessage("release.created")})
}

// InstructionsSent renders the page that follows a password reset request. The page is the same
// whether or not the account exists.
func (s *Site) InstructionsSent() Page {
	return s.notice(notice{Title: "reset.title", Text: newMessage("reset.sent")})
}

// PasswordSet renders the page that confirms a password reset. If loginURL is not empty, the page
// links to it; it must be an HTTP or HTTPS URL.
func (s *Site) PasswordSet(loginURL string) Page {
	return s.notice(notice{Title: "reset.title", Text: newMessage("password.done"), Link: loginURL, LinkText: newMessage("button.signIn")})
}
