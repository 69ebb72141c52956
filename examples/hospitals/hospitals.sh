# Plays the three hospitals, each with its own wallet.
#   sh hospitals.sh approve ADDRESS   publish invented records, and approve totals.py for this account
#   sh hospitals.sh serve             answer the open requests
set -e
if [ "$1" = approve ]; then python invent.py; fi
for name in north south west; do
    export NORIA_WALLET=$name/wallet
    if [ "$1" = approve ]; then
        noria wallet faucet
        noria data publish $name/patients.csv --sample sample.csv --rules $name.toml
        noria data approve $name totals.py --for "$2" --yes
    else
        noria data serve $name --once
    fi
done
