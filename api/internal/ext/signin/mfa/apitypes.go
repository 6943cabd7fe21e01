package mfa

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

type mfaPolicy struct {
	Required bool `json:"required" doc:"whether administrators must have a second factor"`
}

type startMFARequest struct {
	accounts.ReauthRequest
	MFAToken string `json:"mfa_token,omitempty" doc:"token of a sign-in that requires enrollment"`
}

type mfaSetup struct {
	QRCode string `json:"qr_code" doc:"data URL of an image that encodes uri"`
	Secret string `json:"secret" doc:"shared secret, in Base32"`
	URI    string `json:"uri" doc:"otpauth URI for authenticator apps"`
}

type codeParams struct {
	MFACode string `json:"mfa_code,omitempty" doc:"one-time code or recovery code"`
}

type codeRequest struct {
	MFACode string `json:"mfa_code" doc:"one-time code"`
}

type confirmMFARequest struct {
	codeRequest
	accounts.TTLParams
	MFAToken string `json:"mfa_token,omitempty" doc:"token of a sign-in that requires enrollment"`
}

type mfaStatus struct {
	Enabled           bool `json:"enabled" doc:"whether the account has a second factor"`
	RecoveryCodesLeft int  `json:"recovery_codes_left" doc:"number of unused recovery codes"`
	Required          bool `json:"required" doc:"whether the account must have a second factor"`
}

type recoveryCodesResult struct {
	route.Envelope
	RecoveryCodes []string `json:"recovery_codes" doc:"single-use codes"`
}
