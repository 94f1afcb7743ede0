package change

import (
	"cmp"
	"slices"
	"strings"
)

// commonSuffix returns the suffix, such as ".locked", that suspected ransomware appended to the most file names. The
// callback returns a directory's files before and after the suspected attack.
func commonSuffix(dirs []*directory, sides func(*directory) (plain, encrypted []file)) (common string) {
	counts := make(map[string]int)
	for _, d := range dirs {
		plain, encrypted := sides(d)
		eachSuffixed(plain, encrypted, func(_, _ int, suffix string) {
			counts[suffix]++
			if counts[suffix] > counts[common] {
				common = suffix
			}
		})
	}
	return common
}

// eachSuffixed finds pairs of files such as a.txt and a.txt.locked, one from each list, ignoring case. It calls visit
// with their indexes and the added suffix. A pair is skipped if the second file is smaller, because encryption never
// shrinks a file.
func eachSuffixed(plain, encrypted []file, visit func(p, e int, suffix string)) {
	if len(plain) == 0 || len(encrypted) == 0 {
		return
	}
	byName := make(map[string]int, len(plain))
	for p, f := range plain {
		byName[strings.ToLower(f.name)] = p
	}

	for e, f := range encrypted {
		name := strings.ToLower(f.name)
		for dot := strings.LastIndexByte(name, '.'); dot > 0; dot = strings.LastIndexByte(name[:dot], '.') {
			if p, ok := byName[name[:dot]]; ok && f.size >= plain[p].size {
				visit(p, e, name[dot:])
				break
			}
		}
	}
}

// maxOverhead is the most that ransomware is assumed to add to a file for its header and wrapped key, in bytes.
const maxOverhead = 4096

// removePairs matches the original files of one directory with their apparently encrypted copies, removes both from the
// lists, and returns the number of pairs. A copy either has the original's name plus suffix, or looks random and has
// about the original's size.
func removePairs(plain, encrypted *[]file, suffix string) (pairs int) {
	if len(*plain) == 0 || len(*encrypted) == 0 {
		return 0
	}
	bySize := func(a, b file) int { return cmp.Compare(a.size, b.size) }
	slices.SortFunc(*plain, bySize)
	slices.SortFunc(*encrypted, bySize)

	pairedPlain := make(map[string]bool)
	pairedEncrypted := make(map[string]bool)
	pair := func(p, e file) {
		pairedPlain[p.name] = true
		pairedEncrypted[e.name] = true
	}
	eachSuffixed(*plain, *encrypted, func(p, e int, gained string) {
		if gained == suffix {
			pair((*plain)[p], (*encrypted)[e])
		}
	})

	random := slices.DeleteFunc(slices.Clone(*encrypted), func(f file) bool { return !f.highEntropy || pairedEncrypted[f.name] })
	for _, f := range *plain {
		for len(random) > 0 && random[0].size < f.size {
			random = random[1:]
		}
		fits := len(random) > 0 && random[0].size <= f.size+maxOverhead
		if fits && !f.highEntropy && !pairedPlain[f.name] {
			pair(f, random[0])
			random = random[1:]
		}
	}

	*plain = slices.DeleteFunc(*plain, func(f file) bool { return pairedPlain[f.name] })
	*encrypted = slices.DeleteFunc(*encrypted, func(f file) bool { return pairedEncrypted[f.name] })
	return len(pairedPlain)
}
