package appusers

import "github.com/trellisdb/trellis/api/internal/base/route"

type pinRequest struct {
	PIN      string `json:"pin"`
	Password string `json:"password,omitempty" doc:"required of the account's owner"`
}

type deactivatedResult struct {
	route.Envelope
	Entities []route.Entity `json:"entities" doc:"the user"`
}

type credentialsRequest struct {
	Credentials *importedCredentials `json:"credentials"`
}

type importedCredentials struct {
	Secret       string   `json:"secret" doc:"password hash"`
	CryptoChain  []string `json:"cryptoChain,omitempty" doc:"hash algorithms that were applied, in order"`
	HashType     string   `json:"hashType,omitempty" doc:"hash type of a record without cryptoChain"`
	Cipher       string   `json:"cipher,omitempty" doc:"algorithm of a record without cryptoChain"`
	SecondFactor bool     `json:"secondFactor,omitempty" doc:"whether the password is not sufficient to sign in"`
}

type credentialsResult struct {
	route.Envelope
	Credentials credentialRecord `json:"credentials,omitzero" doc:"absent if the user has no password"`
}
