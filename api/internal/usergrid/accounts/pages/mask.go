package pages

import (
	"strings"
	"unicode/utf8"
)

// MaskEmail masks an email address so that its owner can recognize it but others cannot reconstruct
// it. For example, dana@example.org becomes d***@e***.org. The result does not reveal the original
// length. A string without an @ is treated as the local part of an address.
func MaskEmail(address string) string {
	if address == "" {
		return ""
	}
	at := strings.LastIndexByte(address, '@')
	if at < 0 {
		return maskWord(address)
	}
	domain := address[at+1:]
	end := ""
	if dot := strings.LastIndexByte(domain, '.'); dot >= 0 {
		domain, end = domain[:dot], domain[dot:]
	}
	return maskWord(address[:at]) + "@" + maskWord(domain) + end
}

// maskWord replaces all but the first character with asterisks. A one-character word is masked
// completely.
func maskWord(word string) string {
	if r, size := utf8.DecodeRuneInString(word); size < len(word) && r != utf8.RuneError {
		return word[:size] + "***"
	}
	return "***"
}
