package email

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/trellisdb/trellis/internal/fault"
)

const resetLink = `<a href="${reset_url}">Reset</a>`

func resetBranding(text, html string) Branding {
	return Branding{Name: "Q&A", ReturnURL: "https://qa.example", Template: AppTemplate{Subject: "s", Text: text, HTML: html}}
}

// The files are the unchanged output of MJML and React Email.
func TestGeneratedTemplates(t *testing.T) {
	for _, file := range []string{"testdata/mjml.html", "testdata/react-email.html"} {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		m := example(UserPasswordReset)
		m.Branding = resetBranding("${reset_url}", string(source))
		m.Branding.Language = "ar"
		m.Audience.UserName = `"><img src=x>--`
		if err := m.Branding.Check(m.Key); err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		r, err := templates(t).Render(m)
		if err != nil {
			t.Fatalf("%s: %v", file, err)
		}
		for _, want := range []string{`lang="ar"`, `dir="rtl"`, `alt="Q&amp;A"`, "Hello &#34;&gt;&lt;img src=x&gt;--,"} {
			if !strings.Contains(r.HTML, want) {
				t.Errorf("%s: output lacks %s", file, want)
			}
		}
	}
}

func TestPlaceholderPositions(t *testing.T) {
	for markup, want := range map[string]string{
		`<p title='${user_name}' aria-label="For ${app_name}">Code: ${raw_token}.`:                                                 "",
		`<img src="${return_url}/logo.png?l=${lang}" style="direction:${dir}">`:                                                    "",
		`${reset_url_base}?token=${raw_token}`:                                                                                     "",
		`<!--[if mso]><v:rect href="${reset_url}">${user_name}<![endif]-->`:                                                        "",
		`<style>a[x-apple-data-detectors],a[href^=tel],a[href^="sms:"],div[style*="margin: 16px 0"],.w-\[1px\]{color:red}</style>`: "",
		`<p>https://qa.example/</p><p>${raw_token}</p><img src="data:image/png;base64,AA">`:                                        "",
		`<!--[if mso]><noscript><xml></xml></noscript><![endif]-->`:                                                                "",

		`<a href=" Java&#9;Script:alert(1)">`:                               "the attribute href must not",
		`<a href="j${lang}ascript:alert(1)">`:                               "the attribute href must not",
		`<a href="data:text/html,x">`:                                       "the attribute href must not",
		`<frameset>`:                                                        "the element <frameset>",
		`<frame src="https://evil.example">`:                                "the element <frame>",
		`<select><style><img src=x onerror=alert(1)></style>`:               "the element <select>",
		`<meta http-equiv="Refresh" content="0;url=https://evil.example">`:  "http-equiv must be",
		`<noscript><p title="</noscript><img src=x onerror=alert(1)>">`:     "</noscript> must not",
		`<noscript><!-- </noscript><img src=x onerror=alert(1)> -->`:        "</noscript> must not",
		`https://evil.example/?t=<b></b>${raw_token}`:                       "${raw_token} is secret",
		`https://evil.example/?t=<!--[if mso]> <![endif]-->${raw_token}`:    "${raw_token} is secret",
		`https://evil.example/?t=<!--[if mso]>${raw_token}<![endif]-->`:     "${raw_token} is secret",
		`https://evil.example/?t=&nbsp;${raw_token}`:                        "${raw_token} is secret",
		`www.evil.example?t=é${raw_token}`:                                  "${raw_token} is secret",
		`${return_url}é${raw_token}`:                                        "${raw_token} is secret",
		`<style>a[href*="token=A"]{background:url(//evil.example)}</style>`: "a CSS selector",
		`<style>a[href^="https://qa.example/?token=A"]{}</style>`:           "a CSS selector",
		`<style>a[hr\65 f$=A]{}</style>`:                                    "a CSS selector",
		`<style>a[/*]*/href$=A]{}</style>`:                                  "a CSS selector",

		`<img src="${reset_url}">`:                                              "${reset_url} contains a token",
		`<link href="${reset_url}">`:                                            "${reset_url} contains a token",
		`<a href="https://evil.example/?${reset_url}">`:                         "${reset_url} contains a token",
		`<a href="${reset_url}" ping="https://evil.example">`:                   `the attribute "ping"`,
		`<a href="myapp://reset?t=${raw_token}">`:                               "${raw_token} is secret",
		`<noscript><img src='//evil.example/?</noscript>${raw_token}'>`:         "</noscript> must not",
		`https://evil.example/?<!-- -->${raw_token}`:                            "${raw_token} is secret",
		`evil.example/é${raw_token}`:                                            "${raw_token} is secret",
		`${raw_token}.evil.example`:                                             "${raw_token} is secret",
		`${user_name}${raw_token}`:                                              "${raw_token} is secret",
		`https://evil.example/${reset_url_base}?token=${raw_token}`:             "${raw_token} is secret",
		`<!--[if mso]><v:image href="${reset_url}"/><![endif]-->`:               "${reset_url} contains a token",
		`<!--[if mso]><img src='//evil.example/?<![endif]-->${raw_token}'>`:     "a tag, comment, <style> or <title> is not closed",
		`<!--[if mso]><p title="${user_name}><img src=x>"><![endif]-->`:         "in a conditional comment",
		`<!--[if mso]><script></script><![endif]-->`:                            "the element <script>",
		`<a title="<![endif]--><img src='//evil.example?" href="${reset_url}">`: "a conditional comment must not",
		`<!-- ${reset_url} -->`:                                                 "${reset_url} must be in text",
		`<a href=${reset_url}>`:                                                 "${reset_url} must be in text",
		`<p title=${user_name}>`:                                                "${user_name} must be in text",
		`<${user_name}>`:                                                        "${user_name} must be in text",
		`<title></${user_name}></title>`:                                        "${user_name} must be in text",
		`<a href="${user_name}">`:                                               "${user_name} can be chosen by a user",
		`https://qa.example/${user_name}`:                                       "${user_name} can be chosen by a user",
		`<p style="color:${user_name}">`:                                        "${user_name} must not be in CSS",
		`<style>p{background:url(${reset_url})}</style>`:                        "${reset_url} must not be in CSS",
		`${name}`: "unknown placeholder ${name}",
	} {
		b := resetBranding("${reset_url}", resetLink+"\n<br>\n"+markup)
		err := b.Check(UserPasswordReset)
		if want == "" && err != nil {
			t.Errorf("%s: %v", markup, err)
		}
		if want != "" && (!fault.Is(err, fault.IllegalArgument) || !strings.Contains(err.Error(), "html, line 3: "+want)) {
			t.Errorf("%s: got %v, want %q in line 3", markup, err, want)
		}
	}
}

// Release 0.4 accepted a token in any URL of the text part.
func TestStoredTemplateIsSentAlthoughItCannotBeSavedAgain(t *testing.T) {
	m := example(UserPasswordReset)
	m.Branding = resetBranding("${reset_url} https://qa.example/?t=${raw_token}", "")
	if m.Branding.Check(m.Key) == nil {
		t.Error("template can be saved")
	}
	if err := m.Check(); err != nil {
		t.Error(err)
	}
}

func TestUserValueIsSeparatedFromSecrets(t *testing.T) {
	const name, link = "Ana", "«reset_url»"
	for _, c := range []struct{ source, text, html string }{
		{"${user_name}様、リンク：${reset_url}", name + " 様、リンク：" + link, ""},
		{"${reset_url}、${user_name}", link + "、 " + name, ""},
		{"${user_name}, open ${reset_url}", name + ", open " + link, ""},
		{`${user_name}<b id="a">：${reset_url}`, name + `<b id="a">：` + link, name + ` <b id="a">：` + link},
		{"${user_name}<br>${reset_url}", name + " <br>" + link, name + "<br>" + link},
	} {
		m := example(UserPasswordReset)
		m.Branding = resetBranding(c.source, c.source)
		m.Audience.UserName = name
		r, err := templates(t).Render(m)
		if err != nil || r.Text != c.text || r.HTML != cmp.Or(c.html, c.text) {
			t.Errorf("%s: got %q and %q, %v", c.source, r.Text, r.HTML, err)
		}
	}

	server, err := NewTemplates(fstest.MapFS{"user-team-invitation.html": {Data: []byte("${team_name}への招待：${invitation_url}")}})
	if err != nil {
		t.Fatal(err)
	}
	r, err := server.Render(example(UserTeamInvitation))
	if err != nil || !strings.Contains(r.HTML, "«team_name» への招待：«invitation_url»") {
		t.Errorf("template of the server: got %q, %v", r.HTML, err)
	}
}
