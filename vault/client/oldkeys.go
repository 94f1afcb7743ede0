package client

import (
	"context"

	"coffer/vault/protocol"
)

// OldKeyPasswords summarizes the passwords that protect superseded backup keys. Each has its own card and its own ten
// tries.
type OldKeyPasswords struct {
	Passwords int // that the servers still answer
	Guesses   int // that their cards have signed, in total
}

// CheckOldKeys reports on the vault passwords that still protect superseded backup keys. If retire is set, it deletes
// those passwords instead, so that their recovery cards stop working. It returns [QuorumError] if a deletion does not
// reach a majority of the servers. Servers that missed a deletion receive it on a later call.
func (c *Client) CheckOldKeys(ctx context.Context, retire bool) (passwords OldKeyPasswords, err error) {
	if len(c.Keys) < 2 {
		return passwords, nil
	}

	err = c.do(ctx, func(s *session) error {
		for i, owner := range s.owners()[1:] {
			account := s.accountOf(protocol.Public(owner))
			old := *s
			old.Keys = s.Keys[i+1:]
			old.account = account
			if err := old.checkOldKey(ctx, retire, &passwords); err != nil {
				return err
			}
		}
		return nil
	})
	return passwords, err
}

// checkOldKey handles the password of one superseded backup key. If retire is set, it deletes the password. Otherwise,
// it adds the password and its guess count to the totals in the [OldKeyPasswords] summary.
func (s *session) checkOldKey(ctx context.Context, retire bool, passwords *OldKeyPasswords) error {
	if err := s.sync(ctx); err != nil || s.account.record() == nil {
		return err
	}
	if retire {
		return s.commit(ctx, protocol.NewAccountPart(s.owner(), protocol.KindRecord, s.nextNumber(protocol.KindRecord), nil))
	}

	passwords.Passwords++
	passwords.Guesses += len(s.account.Guesses)
	return nil
}
