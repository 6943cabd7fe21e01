#!/bin/sh
# Saves goods.fods with LibreOffice, with the default formats of three locales and the separator
# and encoding that are usual in each.
set -eu
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# save LOCALE SEPARATOR CHARSET CURRENCY takes the codes of LibreOffice's CSV filter.
save() {
	mkdir -p "$work/$1/user"
	cat >"$work/$1/user/registrymodifications.xcu" <<END
<oor:items xmlns:oor="http://openoffice.org/2001/registry">
<item oor:path="/org.openoffice.Setup/L10N"><prop oor:name="ooSetupSystemLocale"><value>$1</value></prop></item>
</oor:items>
END
	sed "s#<number:currency-symbol/>#<number:currency-symbol>$4</number:currency-symbol>#" goods.fods >"$work/$1.fods"
	for format in xlsx "csv:Text - txt - csv (StarCalc):$2,34,$3"; do
		soffice "-env:UserInstallation=file://$work/$1" --headless --convert-to "$format" "$work/$1.fods"
	done
}

save en-US 44 76 \$
save de-DE 59 1 €
save ja-JP 44 64 ￥
