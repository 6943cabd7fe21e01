package collation

import "strings"

// tailoring describes how the order of a language differs from the neutral order.
type tailoring struct {
	isBuiltIn bool                     // whether package collate has this order under this name
	table     string                   // otherwise, its table to start from; may be empty
	rules     func() *strings.Replacer // corrections to the table; see [compileRules]
	han       func() *hanRanks         // replaces the table's order of Han characters
	scripts   string                   // scripts that precede all others, separated by spaces
	defaults  map[string]string        // default values of keywords
}

// unsupported lists the languages that CLDR tailors, but for which this package has no tailoring.
var unsupported = []string{"blo", "bo", "dz", "ff-Adlm", "kk-Arab", "km", "my", "ug", "wae", "yi"}

// aliases maps a locale to the key in tailorings that has the same order.
var aliases = map[string]string{
	"fa-AF":            "ps",
	"nb":               "no",
	"prs":              "ps",
	"sr-ME":            "sr",
	"sr-Latn":          "bs",
	"sv-u-co-reformed": "sv",
	"zh-Hant":          "zh-u-co-stroke",
	"zh-u-co-pinyin":   "zh",
}

var builtIn = tailoring{isBuiltIn: true}

// indic lists the scripts of India and Sri Lanka, which follow a language's own script.
const indic = " Deva Beng Guru Gujr Orya Taml Telu Knda Mlym Sinh"

// tailorings has the orders of CLDR 48. A key is a language with an optional script or region and
// an optional collation type. Languages that are not listed use the neutral order. Cursors contain
// sort keys, so [Order.Version] must change if an entry changes.
var tailorings = map[string]tailoring{
	"": builtIn,

	// CLDR 23 tailors these languages but CLDR 48 does not, so their keys need a new version.
	"aa":  {},
	"ssy": {},

	// Latin script.
	"af":                 builtIn,
	"az":                 {table: "az", rules: lazyRules("z<w")},
	"br":                 {rules: lazyRules("c<ch<c'h=cʼh=c’h")},
	"bs":                 {table: "hr"},
	"ca":                 builtIn,
	"ceb":                {table: "fil"},
	"cs":                 builtIn,
	"cy":                 builtIn,
	"da":                 {table: "da", defaults: map[string]string{"kf": "upper"}},
	"de-AT-u-co-phonebk": {rules: lazyRules("a<ä o<ö u<ü ss<ß=ẞ")},
	"de-u-co-phonebk":    builtIn,
	"dsb":                {rules: lazyRules("c<č<ć e<ě h<ch k<ł n<ń r<ŕ s<š<ś z<ž<ź")},
	"ee":                 builtIn,
	"eo":                 builtIn,
	"es":                 builtIn,
	"es-u-co-trad":       {table: "es", rules: lazyRules("c<ch l<ll")},
	"et":                 {rules: lazyRules("s<š<z<ž w<õ<ä<ö<ü")},
	"fi":                 builtIn,
	"fi-u-co-trad":       {table: "fi-u-co-standard"},
	"fil":                builtIn,
	"fo":                 builtIn,
	"fr-CA":              {defaults: map[string]string{"kb": "true"}},
	"fy":                 {rules: lazyRules("i<<y<<ý")},
	"gl":                 {table: "es"},
	"ha":                 builtIn,
	"haw":                {rules: lazyRules("a<e<<ē<i<<ī<o<<ō<u<<ū w<ʻ")},
	"hr":                 builtIn,
	"hsb":                {rules: lazyRules("c<č<ć e<ě h<ch k<ł r<ř s<š z<ž<ź")},
	"hu":                 builtIn,
	"ig":                 builtIn,
	"is":                 builtIn,
	"kl":                 builtIn,
	"ku":                 {rules: lazyRules("c<ç e<ê<<é i<î<<í s<ş u<û<<ú<<ù"), scripts: "Latn Arab"},
	"lkt":                {rules: lazyRules("c<č g<ǧ h<ȟ s<š z<ž")},
	"ln":                 builtIn,
	"ln-u-co-phonetic":   builtIn,
	"lt":                 builtIn,
	"lv":                 {table: "lv", rules: lazyRules("a<ā e<ē i<y<ī o<ō u<ū")},
	"mt":                 {table: "mt", defaults: map[string]string{"kf": "upper"}},
	"nn":                 builtIn,
	"no":                 {table: "nn"},
	"nso":                builtIn,
	"om":                 builtIn,
	"pl":                 builtIn,
	"ro":                 builtIn,
	"se":                 builtIn,
	"sk":                 builtIn,
	"sl":                 builtIn,
	"smn":                {rules: lazyRules("a<â<<à c<č d<đ ŋ<<ñ<<ń s<š z<ž<æ<ø<å<ã<ä<á<ö")},
	"sq":                 builtIn,
	"sv":                 builtIn,
	"sv-u-co-trad":       {table: "sv-u-co-standard"},
	"tk":                 {rules: lazyRules("c<ç e<ä j<ž n<ň o<ö s<ş u<ü y<ý")},
	"tn":                 builtIn,
	"to":                 builtIn,
	"tr":                 builtIn,
	"uz":                 {rules: lazyRules("z<oʻ=o‘=o'<gʻ=g‘=g'<sh<ch")},
	"vi":                 builtIn,
	"wo":                 {rules: lazyRules("a<à e<é<ë n<ñ<ŋ o<ó")},
	"yo":                 builtIn,

	// Cyrillic script.
	"be":      {table: "be", scripts: "Cyrl"},
	"bg":      {table: "bg", scripts: "Cyrl"},
	"bs-Cyrl": {table: "sr", scripts: "Cyrl"},
	"kk":      {table: "kk", scripts: "Cyrl"},
	"ky":      {rules: lazyRules("е<ё"), scripts: "Cyrl"},
	"mk":      {table: "mk", scripts: "Cyrl"},
	"mn":      {scripts: "Cyrl Mong"},
	"ru":      {table: "ru", scripts: "Cyrl"},
	"sr":      {table: "sr", scripts: "Cyrl"},
	"uk":      {table: "uk", scripts: "Cyrl"},

	// Arabic script.
	"ar": {table: "ar", rules: lazyRules("ء<<أ<<ؤ<<إ<<ئ<<ا ءء\u0332\u0332\u0332\u0332\u0332<<آ ت=ة<<ت ي=ی<<ى<<ي"), scripts: "Arab"},
	"fa": {table: "fa", scripts: "Arab"},
	"ps": {table: "ps", rules: lazyRules("ت<ټ<<ٹ د<ډ<<ڈ ر<ړ<<ڑ"), scripts: "Arab"},
	"ur": {table: "ur", scripts: "Arab"},

	// Scripts of India and Sri Lanka.
	"as":  {rules: lazyRules("ঔ<ং<ঁ<ঃ ণ<ৎ হ<ক্ষ"), scripts: "Beng" + indic},
	"bn":  {rules: lazyRules("ঔ<ং<ঃ<ঁ"), scripts: "Beng" + indic},
	"gu":  {table: "gu", scripts: "Gujr" + indic},
	"hi":  {table: "hi", scripts: "Deva" + indic},
	"kn":  {rules: lazyRules("ಔ<ಂ<ಃ<ೱ<ೲ"), scripts: "Knda" + indic},
	"kok": {table: "kok", scripts: "Deva" + indic},
	"ml":  {table: "ml", scripts: "Mlym Latn Deva Arab Taml Knda Telu" + indic},
	"mr":  {table: "mr", scripts: "Deva" + indic},
	"ne":  {scripts: "Deva"},
	"or":  {rules: lazyRules("ଔ<ଁ<ଂ<ଃ ହ<କ୍ଷ ଯ<<ୟ"), scripts: "Orya" + indic},
	"pa":  {table: "pa", scripts: "Guru" + indic + " Arab"},
	"si":  {table: "si", scripts: "Sinh" + indic},
	"ta": {
		rules: lazyRules("ஔ<ஂ<ஃ<க் க<ங் ங<ச் ச<ஞ் ஞ<ட் ட<ண் ண<த் த<ந் ந<ப் ப<ம் ம<ய் ய<ர் ர<ல் ல<வ் வ<ழ் ழ<ள் " +
			"ள<ற் ற<ன் ன<ஜ் ஜ<ஶ் ஶ<ஷ் ஷ<ஸ் ஸ<ஹ் ஹ<க்ஷ்<க்ஷ"),
		scripts: "Taml" + indic,
	},
	"te": {rules: lazyRules("ఔ<ఁ<ం<ః"), scripts: "Telu" + indic},

	// Chinese, Japanese and Korean.
	"ja":             {table: "ja", rules: kanaRules, scripts: "Latn Kana Hani"},
	"ko":             {table: "ko", scripts: "Hang Hani"},
	"zh":             {table: "zh", rules: lazyRules("虫<重庆 弞<沈阳 銺<藏文"), han: lazyHan(pinyinOrder), scripts: "Hani"},
	"zh-u-co-stroke": {table: "zh-u-co-stroke", scripts: "Hani Bopo"},
	"zh-u-co-zhuyin": {table: "zh", han: lazyHan(zhuyinOrder), scripts: "Hani Bopo"},

	// Other scripts.
	"am":  {scripts: "Ethi"},
	"chr": {scripts: "Cher"},
	"el":  {table: "el", scripts: "Grek"},
	"he":  {table: "he", scripts: "Hebr"},
	"hy":  {scripts: "Armn"},
	"ka":  {scripts: "Geor"},
	"lo":  {scripts: "Laoo"},
	"th":  {table: "th", scripts: "Thai", defaults: map[string]string{"ka": "shifted"}},
}
