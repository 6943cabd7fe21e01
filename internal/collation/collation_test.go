package collation

import (
	"bytes"
	"strings"
	"testing"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
)

// icuOrders has words in the strictly ascending order of Intl.Collator with ICU 78.
var icuOrders = map[string]string{
	"am":                 "ፖድጎሪካ Anna joule",
	"ar":                 "آدم إبراهيم أحمد اسماعيل مدرسة مدرست Anna",
	"as":                 "ইংৰাজী ইকালুইট ক্ষেত্ৰ Anna inHg",
	"az":                 "abxaz Abican Zaqreb Zambiya",
	"be":                 "Еўропа ёруба Сеута Сёва Anna",
	"bg":                 "ярдове Anna inHg",
	"bn":                 "ইংরেজি ইকাজুক হ্যামলি Anna dpcm",
	"br":                 "acoli achineg Macquarie machame",
	"bs":                 "Asuncion Ašhabad Syowa šambala",
	"bs-Cyrl":            "Шахривар Шаʻбан Anna",
	"ceb":                "Antarctica Angola Montserrat Mongolia",
	"chr":                "ᏳᎶᎠᏍᏓᏅᏅ amps Anna",
	"cs":                 "Anguilla Anchorage zunijština žemaitština",
	"cy":                 "Adangmeg Adak Yangon Yakutat",
	"da":                 "Viborg viborg Ølstykke Aarhus",
	"da-u-kf-false":      "a A",
	"de":                 "Mueller Muffler Muller Müller",
	"de-AT-u-co-phonebk": "Azoren Ägypten Yards Yäkatit",
	"de-u-co-phonebk":    "Äthiopisch Afaka Zürich Zulu",
	"dsb":                "arabski arabšćina wałtora walizišćina",
	"ee":                 "aghemgbe agbadroƒe Yangon yangbengbe",
	"el":                 "ώρες Aban Anna",
	"en":                 "a A Ålesund Bergen Ørsta Voss",
	"en-u-kf-upper":      "A a á B b",
	"en-u-kn":            "a0b a1b a2 a٣ a10 a010b a99999999 a123456789 a1234567890123456789",
	"en-u-kn-false":      "10 2",
	"en-u-kn-true":       "2 10",
	"eo":                 "cvana Ĉado tagoj taĝika",
	"es":                 "Antigua años",
	"es-u-co-trad":       "Antigua años walser Wallis",
	"et":                 "Alžiir altai Winnipeg ööpäevad",
	"fa":                 "آلابامایی آلئوتی یونانی Anna dpcm",
	"fa-AF":              "تیمور ټپ ثابت Anna",
	"fi":                 "furlongit Färsaaret yläsorbi Ürümqi",
	"fi-u-co-trad":       "awadhi avesta yläsorbi Ürümqi",
	"fil":                "Antigua Angika Sinhala Singapore",
	"fo":                 "baskiskt basaa Zürich øldir",
	"fr":                 "cote coté côte côté",
	"fr-CA":              "cote côte coté côté",
	"fy":                 "Aymara Ainu Tsjechysk Tsjechje",
	"gl":                 "Kinshasa kiñaruanda",
	"gu":                 "અંગ્રેજી અકટાઉ હૌસા Anna inHg",
	"ha":                 "Baswana Bashkir Turkiyya Tsibiri",
	"haw":                "Iune Hebera ʻAukake ʻAlapia",
	"he":                 "תשרי amps Anna",
	"hi":                 "अमित অমিত Anna",
	"hr":                 "Asvina Ašgabat Zürich žlice",
	"hsb":                "Albanska albanšćina Turkowska turkowšćina",
	"hu":                 "Asvina asszámi Zürich zsuang",
	"hy":                 "ֆ Anna",
	"ig":                 "Baskwe Bashkir Uzbekistan Ụbọchị",
	"is":                 "Aþena ábætisskeið vunjó vökvaúnsur",
	"iw":                 "גל Anna",
	"ja":                 "Anna いすか いすゞ いすずあ カード カアン カイ 佐藤 山田 Анна",
	"ka":                 "ჰუპა Anna Emoji",
	"kk":                 "бушель Бішкек шөкім шілде Anna",
	"kl":                 "Grenada Grækenlandi Østrigi Ålandi",
	"kn":                 "ಅಂಹರಿಕ್ ಅಕಾನ್ ಹ್ಯಾಮ್ಲೆ Anna dpcm",
	"ko":                 "1 김민준 박서연 王 Anna",
	"kok":                "अंडोरा अकान हौसा Anna dpcm",
	"ku":                 "Anna belarusî Belarûs Yewnanistan yewnanî",
	"ky":                 "Япония Anna dunam",
	"lkt":                "gʼ ǧ zʼ ž",
	"ln":                 "Mɔsera Mozambíki Zɔdani Zorzi",
	"ln-u-co-phonetic":   "Kamɛrune Kambodza Zɔdani Zorzi",
	"lo":                 "ໄຮຕຽນ Anna arcmins",
	"lt":                 "Asvina Ašchabadas Zuni žemaičių",
	"lv":                 "Amsterdama amšīrs vispārējā Vīne",
	"mk":                 "шпански Anna arcmin",
	"ml":                 "അമേരിക്കകൾ അംഗോള റ്റുകുമാൻ Anna dpcm",
	"mn":                 "Япон Anna VIII",
	"mr":                 "अंबाबाने अकान क्षेत्र Anna dstspn",
	"mt":                 "Gżira gżira Għarb Żejtun Zabbar",
	"nb":                 "Bergen Voss Ærø Ørsta Ålesund Aasen",
	"nb-NO":              "Voss Ørsta Ålesund",
	"ne":                 "ह्वाइटहर्स Anna dpcm",
	"nn":                 "Voss Ørsta Ålesund",
	"no":                 "Voss Ørsta Ålesund",
	"nso":                "ēx êb Szb šb",
	"om":                 "Wiixata China",
	"or":                 "ଅଁଗୀକା ଅକନ୍ କ୍ଷେତ୍ର Anna inHg",
	"pa":                 "ਅਪ੍ਰੈਲ ਅਪੈਪ ਵੋਲੋਫ Anna dpcm",
	"pl":                 "Aszchabad Aświna Zurych żmudzki",
	"ps":                 "ابیبیو ابيجان يونۍ amps Anna",
	"ro":                 "Asunción Așgabat Vatican vârf",
	"ru":                 "1 Анна Ёлкин Ершов Яков Anna Ωμέγα",
	"se":                 "Austrália áigeavádat Zimbabwe Ålánda",
	"si":                 "අංශක අකාන් ෆ්ලෙමිශ් Anna dpcm",
	"sk":                 "Anguilla Anchorage uzly Užhorod",
	"sl":                 "arabski arabščina Zürich žlica",
	"smn":                "Curaçao cuáŋui vyesimáánu vástuppeivi",
	"sq":                 "Asunsion Ashgabat Zyrih zhuangisht",
	"sr":                 "Шахривар Шаʻбан шпански Anna dpcm",
	"sr-Latn":            "Cetinje Čačak Ćuprija Lučani Ljig",
	"sr-ME":              "Ниш Чачак Anna",
	"sv":                 "byte bågmin Zürich Åland",
	"sv-u-ca-gregory":    "Zebra Öl",
	"sv-u-co-trad":       "awadhi avariska Zürich Åland",
	"ta":                 "அஃப்ரிஹிலி அஃபார் ஹௌஸா μsecs",
	"te":                 "అండోరా అకాన్ హౌసా Anna Muharram",
	"th":                 "กก ก.ค เกา ขา Anna",
	"tk":                 "Alžir Almaty Ysraýyl Ýakutat",
	"tn":                 "ēx êb Szb šb",
	"to":                 "Antigua Anguilla ʻIukanitā ʻiʻa",
	"tr":                 "Cizre Çorum ılık Isparta ince İnegöl",
	"uk":                 "Гуцул Ґалаґан Іван Їжак Anna",
	"und":                "1 apa Äpple Öl ost Zebra Ωμέγα Анна 王",
	"ur":                 "اڑیہ ازبکستان هےشوان amps Anna",
	"uz":                 "afrikaans Afgʻoniston cheyenn chechen",
	"vi":                 "Chatham chấm Micronesia micrôgam",
	"wo":                 "Ayti Àjjuma Saxa Sàmbi",
	"yo":                 "Agentínà Agẹmọ Ṣeṣẹlẹsi Ṣẹ́ẹ́kì",
	"zh":                 "藏 成都 重庆 大连 沈阳 审 藏文 张 重要 Anna",
	"zh-CN":              "重庆 大连 张",
	"zh-HK":              "丁 王 李 陳",
	"zh-TW":              "丁 王 李 陳 Anna",
	"zh-TW-u-co-pinyin":  "陳 丁 李 王",
	"zh-u-co-stroke":     "丁 王 李 陈",
	"zh-u-co-zhuyin":     "北京 大连 台北 南京 澳门 Anna",
	"zh-u-kn":            "第2章 第10章 第十章",
}

func resolve(t *testing.T, tag string) Order {
	t.Helper()
	order, err := Resolve(language.MustParse(tag))
	if err != nil {
		t.Fatalf("%s: %v", tag, err)
	}
	return order
}

func compare(c *Collator, a, b string) int {
	return bytes.Compare(bytes.Clone(c.Key(a)), c.Key(b))
}

func TestOrdersMatchICU(t *testing.T) {
	for tag, order := range icuOrders {
		c := New(resolve(t, tag))
		words := strings.Fields(order)
		for i, word := range words[1:] {
			if compare(c, words[i], word) >= 0 {
				t.Errorf("%s: %s must precede %s", tag, words[i], word)
			}
		}
	}
}

func TestOptionsDetermineWhichDifferencesCount(t *testing.T) {
	for _, c := range []struct {
		tag, a, b string
		want      int
	}{
		{"en-u-ks-level1", "a", "Á", 0},
		{"en-u-ks-level2", "a", "A", 0},
		{"en-u-ks-level2", "a", "á", -1},
		{"en-u-kc-ks-level1", "a", "á", 0},
		{"en-u-kc-ks-level1", "á", "A", -1},
		{"en-u-kn-ks-level1", "A02", "a2", 0},
		{"en-u-ka-shifted", "O'Brien", "O Brien", 0},
		{"en-u-ka-shifted", "a+b", "ab", -1},
		{"th-u-ka-noignore", "ก.ค", "กก", -1},
		{"da-u-ks-level2", "a", "A", 0},
		{"ru-u-ks-level1", "Я", "a", -1},
		{"ru-u-ks-level1", "", "1", -1},
		{"lv", "ā", "a\u0304", 0},
		{"uz", "Oʻsh", "O'sh", 0},
	} {
		if got := compare(New(resolve(t, c.tag)), c.a, c.b); got != c.want {
			t.Errorf("%s: comparing %q with %q returns %d, want %d", c.tag, c.a, c.b, got, c.want)
		}
	}
}

func TestUnsupportedOrdersAreRejectedWithARemedy(t *testing.T) {
	for tag, want := range map[string]string{
		"bo":              "use 'und'",
		"km-KH":           "use 'und'",
		"ff-Adlm":         "use 'und'",
		"en-u-co-phonebk": "remove it",
		"zh-u-co-unihan":  "remove it",
		"en-u-kr-grek":    "remove it",
		"en-US-posix":     "remove it",
		"en-u-ks-identic": "must be one of level1, level2, level3",
		"en-u-kf":         "must be one of upper, lower, false",
	} {
		_, err := Resolve(language.MustParse(tag))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error that contains %q", tag, err, want)
		}
	}
}

// Cursors contain keys, and those of version 0 must remain valid.
func TestVersionZeroHasUnmodifiedKeys(t *testing.T) {
	for tag, words := range icuOrders {
		order := resolve(t, tag)
		unmodified := collate.New(language.MustParse(tag)).KeyFromString(&collate.Buffer{}, words)
		if order.Version() == 0 && !bytes.Equal(New(order).Key(words), unmodified) {
			t.Errorf("%s: the key is modified, but its version is 0", tag)
		}
	}
	for _, tag := range []string{"und", "en-US", "de", "sv"} {
		if version := resolve(t, tag).Version(); version != 0 {
			t.Errorf("%s: version is %d, want 0", tag, version)
		}
	}
}
