package keyring

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"coffer/internal/errhint"
	"coffer/internal/jsonkeep"
	"coffer/internal/secret"
	"coffer/seal"
	"coffer/upstream"
)

const (
	HeirCount    = 3 // people with a sheet; any two sheets open the backup key
	SheetNumbers = 9 // numbers on a sheet
)

const (
	// checksumBits is the width of the checksum in a sheet's first number.
	checksumBits = 14

	// A printed number is its value times checkPrime, plus its position on the sheet.
	checkPrime = 13
)

// A Kit is the public data with which any two heirs' sheets decrypt the backup key. It is specified in FORMAT.md.
type Kit struct {
	ID   []byte            `json:"id"`   // 16 random bytes
	Keys [HeirCount][]byte `json:"keys"` // the backup key, encrypted for the sheets 1 and 2, 1 and 3, 2 and 3

	unknown jsonkeep.Unknown
}

func (k Kit) MarshalJSON() ([]byte, error) {
	type known Kit
	return jsonkeep.Marshal(known(k), k.unknown)
}

func (k *Kit) UnmarshalJSON(raw []byte) error {
	type known Kit
	return jsonkeep.Unmarshal(raw, (*known)(k), &k.unknown)
}

// A HeirSheet holds the values of the numbers printed on one heir's sheet. The first encodes the person and a
// checksum, and the rest are secret.
type HeirSheet [SheetNumbers]uint16

// NewKit creates the data for a new set of printed recovery sheets, with which the owner's heirs can recover the backup
// key.
func NewKit(key seal.Key) *Kit {
	id := make([]byte, 16)
	_, _ = rand.Read(id) // never fails
	return NewKitWithID(key, id)
}

// NewKitWithID is like [NewKit], but the same id gives the same sheets. It is for tests.
func NewKitWithID(key seal.Key, id []byte) *Kit {
	k := &Kit{ID: id}
	raw := key.Bytes()
	for _, people := range [][2]int{{1, 2}, {1, 3}, {2, 3}} {
		// The nonce can be zero, because the key of a pair encrypts only this one message.
		i, gcm := k.pairCipher(k.Sheet(key, people[0]), k.Sheet(key, people[1]))
		k.Keys[i] = gcm.Seal(nil, make([]byte, gcm.NonceSize()), raw[:], nil)
	}
	return k
}

// Sheet derives the numbers to print for one heir from the backup key. person identifies the heir and is 1, 2 or 3.
func (k *Kit) Sheet(key seal.Key, person int) (s HeirSheet) {
	raw := key.Bytes()
	secret := k.derive(raw[:], 16, "sheet v1 %d", person)

	// Numbers 2 to 9 each carry two bytes of the secret.
	for i := range s[1:] {
		s[i+1] = binary.BigEndian.Uint16(secret[2*i:])
	}
	s[0] = k.firstNumber(person, secret)
	return s
}

// firstNumber computes the first number printed on an heir's recovery sheet. The top two bits say which heir the sheet
// belongs to, and the other 14 are a checksum of the secret.
func (k *Kit) firstNumber(person int, secret []byte) uint16 {
	sum := binary.BigEndian.Uint16(k.derive(secret, 2, "check v1 %d", person))
	return uint16(person)<<checksumBits | sum>>(16-checksumBits)
}

// pairCipher derives an AES-GCM cipher from the recovery sheets of two different heirs. k.Keys holds one encrypted copy
// of the backup key per pair of heirs, and the int result is the index of this pair's copy.
func (k *Kit) pairCipher(a, b HeirSheet) (int, cipher.AEAD) {
	if a.Person() > b.Person() {
		a, b = b, a
	}

	key := k.derive(append(a.secret(), b.secret()...), 32, "pair v1 %d %d", a.Person(), b.Person())
	block, _ := aes.NewCipher(key) // fails only for a key of another size
	gcm, _ := cipher.NewGCM(block) // never fails for AES

	// The pairs 1+2, 1+3 and 2+3 have the indexes 0, 1 and 2.
	return a.Person() + b.Person() - 3, gcm
}

// derive derives n bytes from secret with HKDF-SHA-256, salted with the kit's ID. info and args form the label, as in
// fmt.Sprintf.
func (k *Kit) derive(secret []byte, n int, info string, args ...any) []byte {
	b, err := hkdf.Key(sha256.New, secret, k.ID, "coffer heirs "+fmt.Sprintf(info, args...), n)
	if err != nil {
		panic("keyring: internal error: " + err.Error())
	}
	return b
}

// Person returns which heir the sheet belongs to: 1, 2 or 3.
func (s HeirSheet) Person() int { return int(s[0] >> checksumBits) }

// secret returns the 16 secret bytes of the sheet, from its numbers 2 to 9.
func (s HeirSheet) secret() (b []byte) {
	for _, v := range s[1:] {
		b = binary.BigEndian.AppendUint16(b, v)
	}
	return b
}

// Number formats the sheet's nth number, counting from 1, as six digits in two groups. The printed number is
// value*checkPrime + n, so that [HeirSheet.Set] can detect typos by checking the remainder.
func (s HeirSheet) Number(n int) string {
	v := int(s[n-1])*checkPrime + n
	return fmt.Sprintf("%03d %03d", v/1000, v%1000)
}

var sixDigits = regexp.MustCompile(`^[0-9]{6}$`)

// Set parses text as the sheet's nth number, counting from 1, and stores it in s. It detects a wrong digit, two
// swapped digits and a number from a different position.
func (s *HeirSheet) Set(n int, text string) error {
	text = strings.NewReplacer(" ", "", ".", "", ",", "", "-", "").Replace(secret.Plain(text))
	if !sixDigits.MatchString(text) {
		return fmt.Errorf("number %d needs six digits", n)
	}

	number, _ := strconv.Atoi(text) // never fails for six digits

	// See [HeirSheet.Number]. The remainder must be the position, and number 1 must contain a person from 1 to 3.
	value, position := number/checkPrime, number%checkPrime
	namesNobody := n == 1 && value>>checksumBits == 0
	if position != n || value > math.MaxUint16 || namesNobody {
		return fmt.Errorf("number %d has a typing mistake", n)
	}

	s[n-1] = uint16(value)
	return nil
}

// StartsSheet reports whether text is the first number on an heir's sheet.
func StartsSheet(text string) bool { return new(HeirSheet).Set(1, text) == nil }

// Heirs returns the unlock method that lets the owner's heirs open the backups, or the zero value if there is none. If
// their access has been revoked, the result's Kit field is nil.
func (p Profile) Heirs() Method {
	if i := slices.IndexFunc(p.Methods, func(m Method) bool { return m.Kind == MethodHeirs }); i >= 0 {
		return p.Methods[i]
	}
	return Method{}
}

// UnlockMethods returns the unlock methods that this version supports, omitting unknown kinds and methods that were
// removed.
func (p Profile) UnlockMethods() []Method {
	return slices.DeleteFunc(slices.Clone(p.Methods), func(m Method) bool {
		hasSheets := m.Kind == MethodHeirs && m.Kit != nil
		hasPassword := m.Kind == MethodPassword && !m.Removed
		return m.Kind != MethodPaper && !hasPassword && !hasSheets
	})
}

// SheetDate formats t as the creation date that is printed on heirs' sheets. It uses UTC, so that the date is the
// same in all time zones.
func SheetDate(t time.Time) string { return t.UTC().Format("2 January 2006") }

// Kits is a list of unlock methods that have a [Kit]. They need no verification, because genuine sheets cannot open a
// forged kit.
type Kits []Method

// Dates returns the creation dates of the heirs' recovery sheets, joined with "or".
func (kits Kits) Dates() string {
	var all []string
	for _, m := range kits {
		all = append(all, SheetDate(m.Since))
	}
	return strings.Join(slices.Compact(all), " or ")
}

// ErrSameSheet means that both sheets are of the same person.
var ErrSameSheet = errhint.With(errors.New("this is the same sheet twice"), "You need another person's sheet.")

var errNoPair = errhint.With(errors.New("these two sheets do not belong together"),
	"Both must have the same title and date. If they do, check all the numbers again.")

// Check verifies the checksum of the heir's sheet s against each kit. If none matches, because s was mistyped or
// belongs to another set of sheets, it returns an error with advice for the user.
func (kits Kits) Check(s HeirSheet) error {
	for _, m := range kits {
		if s[0] == m.Kit.firstNumber(s.Person(), s.secret()) {
			return nil
		}
	}

	hint := fmt.Sprintf("If the sheet is dated %s, check all nine numbers again.", kits.Dates())
	return errhint.With(errors.New("these numbers do not match"), hint)
}

// Open decrypts the backup key with two heirs' sheets, which must have passed [Kits.Check]. Its errors include advice
// for the user.
func (kits Kits) Open(a, b HeirSheet) (seal.Key, error) {
	if a == b {
		return seal.Key{}, ErrSameSheet
	}
	if a.Person() == b.Person() {
		return seal.Key{}, errNoPair
	}

	for _, m := range kits {
		i, gcm := m.Kit.pairCipher(a, b)
		if raw, err := gcm.Open(nil, make([]byte, gcm.NonceSize()), m.Kit.Keys[i], nil); err == nil {
			return seal.KeyFromBytes(raw)
		}
	}
	return seal.Key{}, errNoPair
}

// removeKit revokes the heirs' access to a repository on target b. It removes the [Kit], the encrypted copy of the
// backup key that their recovery sheets unlock.
func removeKit(ctx context.Context, b upstream.Backend, keys *seal.Keys) error {
	copies, err := readProfiles(ctx, b, keys.RepositoryID())
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(copies, func(p Profile) bool { return p.Heirs().Kit != nil }) {
		return nil
	}

	// A newer method without a kit replaces the method with the kit. Deleting the method would not be enough, because
	// the next merge with an old copy would bring it back.
	withoutKit := new(Profile).mergeSigned(keys, copies).With(Method{Kind: MethodHeirs})
	_, err = SyncProfile(ctx, b, keys, withoutKit)
	return err
}
