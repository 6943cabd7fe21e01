package query

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// scriptCases lists texts with searches that must and must not find them, separated by commas.
var scriptCases = []struct{ text, found, missed string }{
	{"أحمد", "احمد,إحمد,ﺃﺣﻤﺪ", "حمد"},
	{"مُحَمَّـــد مصطفى", "محمد مصطفي", ""},
	{"بالمدرسة للطلاب", "مدرسه طلاب,المدرسة الطلاب", "درس"},
	{"كتاب وقلم", "الكتاب قلم", "تاب"},
	{"کیف ۱۴۰۲ می\u200cخواهم", "كيف 1402,١٤٠٢,میخواهم,می خواهم", ""},
	{"نرم افزار", "نرم\u200cافزار", ""},
	{"لاہور میں", "لاهور مين", ""},
	{"שָׁלוֹם ובבית צה״ל ג'ירפה", `שלומ,בית,הבית,צהל,צה"ל,גירפה,ג׳ירפה`, "ית"},
	{"서울대학교에서", "ㅅ,서우,서울ㄷ,대하,학교 서울,학교엣", "서우 학교,ㄹ,서울시,ㅅㅇ"},
	{"사과 달걀 없다 좋아ㅋㅋ", "삭,사고,닭,업,좋아 사과,ㅋㅋ", ""},
	{"ワイヤレスイヤホン", "イヤホン,いやほん,ｲﾔﾎﾝ", "イヤボン"},
	{"サーバのユーザーガイド", "サーバー,ユーザガイド,ｶﾞｲﾄﾞ,か゛いと", ""},
	{"高層ビル", "ひる", "ビール,ピル"},
	{"スティーブ・ジョブズ 髙橋", "スティーブジョブズ,ジョブズ,高橋", ""},
	{"臺灣iPhone手機", "台湾,iphone 手机", "湾台"},
	{"ข้าวผัดน้ำพริก ที่", "ขาว,น\u0e4d\u0e49า,ท\u0e48\u0e35", "ข่าว,ผด"},
	{"ພາສາລາວ ភាសា\u200bខ្មែរ မြန်မာစာ", "ລາວ,ភាសាខ្មែរ,မာစာ", ""},
	{"हिन्दी ज़िंदगी माँ किताब", "हिंदी,जिन्दगी,\u095bिंदगी,मां", "कताब,कुताब"},
	{"അവൻ ශ්\u200dරී கொடி", "അവന്\u200d,ශ්රී,கெ", "கடி"},
	{"ΟΔΌΣ ᾠδή", "οδος ωδη", ""},
	{"Ёлка м’ясо", "елка,м'ясо,мʼясо,мясо", ""},
	{"Đà Nẵng IŞIK İstanbul Oʻzbek Þór co\u00adop", "da nang,ışık,isik istanbul,o'zbek,ozbek,thor,coop", ""},
	{"購買蘋果 週末開線 紐西蘭 戰", "购买苹果,周末开线,纽西兰,战", ""},
	{"عبدالرحمن أبو ظبي", "عبد الرحمن,ابوظبي", ""},
	{"هدية لها", "هديه", "الله"},
	{"בתל אביב ב2020 כלב", "תל אביב,2020", "לב"},
	{"삼성 무선 이어폰 아버지가 방에", "무선이어폰,삼성무선이어폰,무선ㅇ,무선이어폰 삼성", "가방,삼성이어폰"},
	{"山田 太郎 やまだ\u3000たろう 北 x 京", "山田太郎,ヤマダタロウ", "田太,北京"},
	{"국민건강보험공단부산지사", "부산", "국민건강보험공단서울지사"},
	{"กาแฟ ແມວ កណ្ដាល പൗരൻ Երևան", "กาเเฟ,ເເມວ,កណ្តាល,പൌരൻ,ԵՐԵՎԱՆ", "กาเฟ"},
	{"ፀሐይ ኃይሌ ሥላሴ ዓለም डॉक्टर", "ጸሀይ ሀይሌ ስላሴ አለም,डाक्टर", ""},
	{"Intro to F# and C++17", "f#,F♯ intro,c++,c++ 17,f intro", "c#,f+,f##"},
	{"تعلم الـC++", "c++,c,الـC++", "c#,الـC#"},
	{"البرمجة بـC++ وF#", "c++,f#,c++ f#,وF#", "c#,f+"},
	{"תכנות בC++ ו-F#", "c++,f#,בC++", "c#,בC#"},
	{"C++入門 学习F#", "c++,f#,c++入門,学习f#", "c#,f+"},
	{"Intro to F and C", "f,c intro", "f#,c++,c#"},
	{"Disney+ a+b issue#12 C#.NET", "disney+,disney a,a b,issue 12,c# net", "issue12,ab,c++"},
	{"Wi-Fi-enabled e‑mail", "wifi email,wifienabled,wi fi,fi mail,wif", "wifie mail,enablede"},
	{"WiFi email NodeJS USA OBrien", "wi-fi e-mail,node.js,U.S.A. o’brien,wi-f", "fi,js,wi-f usa"},
	{"O’Brien's U.S.A. Node.js кое-что", "obrien usa,obriens nodejs,o'brien js,коечто", ""},
	{"3.14 1-2 COVID-19 up - on at...tend", "3.14,14,covid19", "314,12 covid,upon,attend"},
	{"every mail", "mail", "e-mail"},
	{"Core™ i7 №57", "core i7,57", ""},
	{strings.Repeat("가나다", 55) + "대한민국헌법재판소결정문", "대한민국헌법재판소결정문 가나", ""},
}

func searchPlan() entity.IndexPlan {
	return entity.IndexPlan{Generation: entity.FirstPlan, All: true, Constraints: []entity.Constraint{
		{Number: 1, Kind: entity.SearchConstraint, AllScripts: true, Symbols: true, Properties: []string{"name"}},
	}}
}

// notesNamed returns a collection of entities with the given names, which searchOwner may read.
func notesNamed(t *testing.T, plan entity.IndexPlan, names ...string) *testCollection {
	k := newFixture(t).notesWithRule("owner = ${user}")
	k.w.engine.cfg.MaxTime = 24 * time.Hour
	k.settings.Plan.Constraints = plan.Constraints
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i, name := range names {
			quoted, _ := json.Marshal(name)
			k.add(b, entity.ID{3, byte(i >> 8), byte(i)}, 1, 1, fmt.Sprintf(`{"owner":%q,"name":%s}`, searchOwner.User, quoted))
		}
	})
	k.settings.Plan.Constraints = plan.Constraints
	k.w.commit(k.putSettings)
	return k
}

func (k *testCollection) searchNames(viewer Viewer, text string) (names []string) {
	q := &ql.Query{Where: &ql.Search{Text: casefold.String(text), Properties: []string{"name"}}}
	rows, err := k.w.walk(Request{From: k.source(), For: viewer, Query: q}, func() int { return 3 })
	k.w.must(err)
	for i := range rows {
		names = append(names, nameOf(k.docs[rows[i].Entity.Seq]))
	}
	return names
}

func TestSearchInEveryScript(t *testing.T) {
	var texts []string
	for _, c := range scriptCases {
		texts = append(texts, c.text)
	}
	scanned, indexed := notesNamed(t, entity.IndexPlan{}, texts...), notesNamed(t, searchPlan(), texts...)
	for _, c := range scriptCases {
		check := func(input string, want bool) {
			names := scanned.searchNames(Unrestricted, input)
			if slices.Contains(names, c.text) != want {
				t.Errorf("%q finds %q: got %t, want %t", input, c.text, !want, want)
			}
			for _, viewer := range []Viewer{Unrestricted, searchOwner} {
				if got := indexed.searchNames(viewer, input); !slices.Equal(got, names) {
					t.Errorf("%q with the index for %v: got %q, want %q", input, viewer, got, names)
				}
			}
		}
		for input := range strings.SplitSeq(c.found, ",") {
			check(input, true)
		}
		for input := range strings.SplitSeq(c.missed, ",") {
			check(input, false)
		}
		for at, r := range c.text {
			check(c.text[:at]+string(r), true)
		}
	}
}

func TestExactSpellingsRankFirst(t *testing.T) {
	for _, names := range [][]string{{"c", "c++"}, {"well", "we'll"}, {"wi-fi", "wifi"}, {"ビル", "ビール"}, {"한", "한국어", "하나"}, {"كتاب", "الكتاب"}, {"الكتاب", "كتاب"}, {"ขาว", "ข้าว"}} {
		if got := notesNamed(t, searchPlan(), names...).searchNames(Unrestricted, names[0]); !slices.Equal(got, names) {
			t.Errorf("got %q, want %q", got, names)
		}
	}
}

// An index that is being rebuilt has symbols, but must give the results of one without them.
func TestIndexAgreesWithScanAboutSymbols(t *testing.T) {
	random, letters := rand.New(rand.NewPCG(1, 2)), []rune("aaabbc1é--.'+# ")
	texts := make([]string, 100)
	for i := range texts {
		for range 7 {
			texts[i] += string(letters[random.IntN(len(letters))])
		}
	}
	oldPlan := searchPlan()
	oldPlan.Constraints[0].Symbols = false
	scanned, indexed := notesNamed(t, entity.IndexPlan{}, texts...), notesNamed(t, searchPlan(), texts...)
	old, rebuilding := notesNamed(t, oldPlan, texts...), notesNamed(t, searchPlan(), texts...)
	oldPlan.Generation++
	rebuilding.settings.Older = []entity.IndexPlan{oldPlan}
	rebuilding.w.commit(rebuilding.putSettings)
	withoutSymbols := strings.NewReplacer("-", "", ".", "", "'", "", "+", "", "#", "")
	for _, text := range texts {
		for _, input := range []string{text, string([]rune(text)[:4]), withoutSymbols.Replace(text)} {
			for _, viewer := range []Viewer{Unrestricted, searchOwner} {
				if got, want := indexed.searchNames(viewer, input), scanned.searchNames(viewer, input); !slices.Equal(got, want) {
					t.Errorf("%q: got %q, want %q", input, got, want)
				}
				if got, want := rebuilding.searchNames(viewer, input), old.searchNames(viewer, input); !slices.Equal(got, want) {
					t.Errorf("%q during a rebuild: got %q, want %q", input, got, want)
				}
			}
		}
	}
}

func TestIndexFindsRunsAcrossSpaces(t *testing.T) {
	random, letters := rand.New(rand.NewPCG(1, 2)), []rune("가각과닭ㄱㅋㅋㅏかがー山เก่    ")
	texts := make([]string, 200)
	for i := range texts {
		for range 8 {
			texts[i] += string(letters[random.IntN(len(letters))])
		}
	}
	scanned, indexed := notesNamed(t, entity.IndexPlan{}, texts...), notesNamed(t, searchPlan(), texts...)
	for _, text := range texts {
		input := strings.ReplaceAll(text, " ", "")
		if got, want := indexed.searchNames(Unrestricted, input), scanned.searchNames(Unrestricted, input); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", input, got, want)
		}
	}
}
