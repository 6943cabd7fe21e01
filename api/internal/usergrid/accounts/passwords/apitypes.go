package passwords

import (
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/activation"
)

type captchaFields struct {
	Challenge string `json:"recaptcha_challenge_field,omitempty" doc:"challenge, if the server requires one"`
	Solution  string `json:"recaptcha_response_field,omitempty" doc:"solution of the challenge"`
}

type resetEmailRequest struct {
	accounts.EmailRequest
	captchaFields
}

type resetRequest struct {
	activation.LinkParams
	captchaFields
	Password1 string `json:"password1,omitempty" doc:"new password"`
	Password2 string `json:"password2,omitempty" doc:"new password again"`
	Password  string `json:"password,omitempty" doc:"current password, to prove the address instead"`
	Stranger  bool   `json:"stranger,omitempty" doc:"remove the address from an account that is not the recipient's"`

	NewPassword     string `json:"newpassword,omitempty" doc:"with stranger, the password of a new account for the address"`
	MFACode         string `json:"mfa_code,omitempty" doc:"required if the account has a second factor and has not proven the address"`
	KeepCredentials bool   `json:"keep_credentials,omitempty" doc:"keep passkeys and providers; applies only to a proven address"`

	Profile json.RawMessage `json:"profile,omitempty" doc:"with newpassword, the properties of a new application user"`
}
