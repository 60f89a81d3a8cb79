"""Gets keys from a keymesh backup without a node, as docs/internals/backup-format.md specifies.

Each module uses only those above it:

    encoding    errors, CBOR and frames
    group       ristretto255, from libsodium
    ciphers     hashes, AES-GCM, X-Wing and HPKE, from the cryptography package
    holder      a holder's key
    container   the encrypted file, for backups, requests and answers
    backup      documents and signed statements
    keys        keys, their paths and versions, and the way from a version to its capsule
    sharing     sets of holders, deals, and a holder's share
    capsule     capsules and partials
    masks       set secrets
    request     what a requester asks for, and what that gives away
    answer      a holder's answer, and the values that enough answers open
    volumes     LUKS2 tokens and copies of headers
    clients     secrets of gateways' clients
    files       reading and writing files
    listing     the content of a backup, as text
    cli         the commands
"""
