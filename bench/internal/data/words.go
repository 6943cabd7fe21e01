package data

// Vocabulary is the number of distinct words in generated text.
const Vocabulary = 5000

// Generated words are built from syllables of one consonant and one vowel.
const (
	onsets        = "bdfghklmnprstv"
	vowels        = "aeiou"
	syllableCount = len(onsets) * len(vowels)
)

// Word returns the n'th generated word, which has three syllables. No word contains
// c, j, q, w, x, y or z.
func Word(n int) string {
	// Scramble n, so that consecutive numbers produce dissimilar words. The multiplier is prime, so
	// different numbers still produce different words.
	const stride = 7919
	n = (n*stride + 1234) % (syllableCount * syllableCount * syllableCount)
	var word []byte
	for range 3 {
		s := n % syllableCount
		word = append(word, onsets[s/len(vowels)], vowels[s%len(vowels)])
		n /= syllableCount
	}
	return string(word)
}
