package pages

import (
	"errors"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/internal/fault"
)

// Handlers display these messages on the pages. They must not be modified.
var (
	InvalidClientID         = newMessage("authorize.invalidClient")
	InvalidParameter        = newMessage("authorize.invalidParameter")
	WrongEmailCode          = newMessage("emailCode.incorrect")
	NoEmailForCode          = newMessage("emailCode.noEmail")
	WrongCode               = newMessage("mfa.incorrect")
	SetupExpired            = newMessage("mfa.setupExpired")
	CodesThrottled          = newMessage("mfa.tooManyAttempts")
	PasskeyNotAdded         = newMessage("passkey.notAdded")
	PasskeyRejected         = newMessage("passkey.rejected")
	IncorrectPassword       = newMessage("password.incorrect")
	PasswordMismatch        = newMessage("password.mismatch")
	NoPassword              = newMessage("password.missing")
	ProviderAccountExists   = newMessage("provider.accountExists")
	ProviderAccountRejected = newMessage("provider.accountRejected")
	ProviderCanceled        = newMessage("provider.canceled")
	ProviderFailed          = newMessage("provider.failed")
	ProviderUnavailable     = newMessage("provider.unavailable")
	UnknownProvider         = newMessage("provider.unknown")
	InvalidToken            = newMessage("reset.invalidLink")
	NoEmail                 = newMessage("reset.noEmail")
	ResetLinkSent           = newMessage("reset.sentDuringSignIn")
	UnknownEmail            = newMessage("reset.unknownEmail")
	Disabled                = newMessage("signIn.disabled")
	SignInExpired           = newMessage("signIn.expired")
	NotActivated            = newMessage("signIn.notActivated")
	NotConfirmed            = newMessage("signIn.notConfirmed")
	SignInThrottled         = newMessage("signIn.tooManyAttempts")
	WrongPassword           = newMessage("signIn.wrongPassword")
	AwaitApproval           = newMessage("signUp.awaitApproval")
	SignUpClosed            = newMessage("signUp.closed")
	ConfirmAccount          = newMessage("signUp.confirm")
	ConfirmAndAwaitApproval = newMessage("signUp.confirmAndAwaitApproval")
	SignUpIncomplete        = newMessage("signUp.incomplete")
)

// ErrorMessage returns the message that explains a client error to the user of a form. If the
// application does not translate it, the page displays the description of the error.
func ErrorMessage(err error) Message {
	var known *messageError
	if errors.As(err, &known) {
		return known.message
	}
	var policy *password.PolicyError
	if errors.As(err, &policy) {
		return policyMessage(policy.Unmet)
	}
	f := fault.ClientError(err)
	switch {
	case f == nil:
		return newMessage("error.other")
	case f.Code == fault.Rejected: // The description is the application's own text.
		return Message{{override: rejectionPrefix + f.Reason, detail: f.Message}}
	case f.Code == fault.Duplicate && f.Property == "username":
		return newMessage("error.duplicateUsername")
	case f.Code == fault.Duplicate && f.Property == "email":
		return newMessage("error.duplicateEmail")
	case f.Code == fault.Duplicate && f.Property != "":
		return Message{{key: "error.duplicateField", field: f.Property}}
	case f.Code == fault.PasswordReused:
		return newMessage("password.reused").WithDetail(f.Message)
	case f.Code == fault.MFARequired:
		return newMessage("mfa.codeRequired")
	case f.Code == fault.MFAInvalidCode:
		return WrongCode.WithDetail(f.Message)
	case f.Code == fault.TooManyRequests:
		return newMessage("error.tooManyRequests").WithDetail(f.Message)
	case f.Property != "":
		return Message{{key: "error.invalidField", override: fieldPrefix + f.Property + errorSuffix, field: f.Property, detail: f.Message}}
	}
	return newMessage("error.other").WithDetail(f.Message)
}

// policyMessage returns a sentence for each requirement that a password violates.
func policyMessage(unmet password.Policy) Message {
	var m Message
	for _, requirement := range []struct {
		count            int
		plural, singular string
	}{
		{unmet.MinLength, "password.minLength", "password.minLength"},
		{unmet.MinUppercase, "password.minUppercase", "password.needsUppercase"},
		{unmet.MinDigits, "password.minDigits", "password.needsDigit"},
		{unmet.MinSpecial, "password.minSpecial", "password.needsSpecial"},
		{unmet.MaxBytes, "password.tooLong", "password.tooLong"},
	} {
		key := requirement.plural
		if requirement.count == 1 {
			key = requirement.singular
		}
		if requirement.count > 0 {
			m = append(m, newMessage(key).With("count", strconv.Itoa(requirement.count))...)
		}
	}
	return m
}
