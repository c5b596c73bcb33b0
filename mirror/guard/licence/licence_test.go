package licence

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

// The standard text of the MIT licence, and the standard notice of the GPL.
const (
	mit = `Permission is hereby granted, free of charge, to any person obtaining a copy of this software and
associated documentation files (the "Software"), to deal in the Software without restriction, including without
limitation the rights to use, copy, modify, merge, publish, distribute, sublicense, and/or sell copies of the
Software, and to permit persons to whom the Software is furnished to do so, subject to the following conditions:
The above copyright notice and this permission notice shall be included in all copies or substantial portions of
the Software. THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT
LIMITED TO THE WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT
SHALL THE AUTHORS OR COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF
CONTRACT, TORT OR OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS
IN THE SOFTWARE.
`
	gpl = `This program is free software: you can redistribute it and/or modify it under the terms of the GNU General
Public License as published by the Free Software Foundation, either version 3 of the License, or (at your option)
any later version.
`
)

func TestLicenceOfFiles(t *testing.T) {
	data, err := os.ReadFile("../../../LICENSE")
	if err != nil {
		t.Fatal(err)
	}
	apache := string(data)

	type files map[string]string
	one := func(text string) files { return files{"LICENSE": text} }
	many := files{}
	for i := range maxFiles + 1 {
		many[fmt.Sprint("LICENSE.", i)] = mit
	}
	const offer = "Use it under the MIT license or the GPLv3, at your option.\n"

	for _, tt := range []struct {
		name  string
		files files
		want  Expression
	}{
		{"one licence", one("Copyright 2026 Example. All rights reserved.\n" + mit), "MIT"},
		{"UTF-16", one("\xff\xfe" + strings.Join(strings.Split(mit, ""), "\x00") + "\x00"), "MIT"},
		{"Latin-1 and CRLF", one("Copyright \xa9 2026\r\n" + strings.ReplaceAll(mit, "\n", "\r\n")), "MIT"},
		{"no file", files{"license.go": mit, "sub/LICENSE": mit}, None},
		{"other files", files{"LICENSE": mit, "LICENSE.docs": gpl, "PATENTS": "x", "LICENSES/a.txt": gpl}, "MIT"},
		{"only a folder", files{"LICENSES/MIT.txt": mit}, "MIT"},

		{"BUSL", one("Business Source License 1.1\nChange License: GPL 2.0"), "BUSL-1.1"},
		{"Elastic", one("Elastic License 2.0\nYou may not host it."), "Elastic-2.0"},
		{"FSL", one("# Functional Source License, Version 1.1, ALv2 Future License"), "FSL-1.1-ALv2"},
		{"FSL with its later licence", one("Functional Source License, Version 1.1, MIT Future License\n" + mit),
			"FSL-1.1-MIT AND MIT"},

		{"two files", files{"LICENSE": mit, "COPYING": gpl}, "GPL-3.0 AND MIT"},
		{"conventional pair", files{"LICENSE-MIT": mit, "LICENSE-APACHE": apache}, "Apache-2.0 OR MIT"},
		{"choice", one(offer + mit + gpl), "GPL-3.0 OR MIT"},
		{"choice of other files", files{"COPYING": offer, "LICENSE.a": mit, "LICENSE.b": gpl, "LICENSE.c": apache},
			"(GPL-3.0 OR MIT) AND Apache-2.0"},
		{"choice without texts", one(offer), Unknown},
		{"choice after the licence", one(gpl + "jslib: " + offer + mit), "GPL-3.0 AND MIT"},
		{"choice in a third party's file", files{"LICENSE": gpl, "LICENSE.jslib": offer + mit}, "GPL-3.0 AND MIT"},
		{"licences of parts", one("Dual-licensed: some files are GPL, others MIT.\n" + mit + gpl), "GPL-3.0 AND MIT"},
		{"later version is no choice", one("MIT for the client. " + gpl + mit), "GPL-3.0 AND MIT"},

		{"empty file", one(""), Unknown},
		{"short restriction", one(apache + "Commercial use needs a contract."), "Apache-2.0 AND unknown"},
		{"restriction after the copyright", one("Copyright 2026 Example\nFor personal use only.\n" + mit), "MIT AND unknown"},
		{"licence without its text", one("The server is AGPLv3.\n" + mit), "MIT AND unknown"},
		{"long addition", one(apache + strings.Repeat("term ", maxRemarkWords+1)), "Apache-2.0 AND unknown"},
		{"file too large", one(mit + strings.Repeat(" ", maxFileSize) + gpl), "MIT AND unknown"},
		{"too many files", many, "MIT AND unknown"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var list []File
			for name, text := range tt.files {
				open := func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(text)), nil }
				if IsFile(name) {
					list = append(list, File{name, open})
				}
			}

			if got, err := Of(list); got != tt.want || err != nil {
				t.Errorf("Of() = %q, %v, want %q", got, err, tt.want)
			}
		})
	}
}
