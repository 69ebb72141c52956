"""Show the epidemics of results.csv, and keep the visitors' remarks in SQLite."""

import sqlite3
from contextlib import closing
from pathlib import Path


def main():
    import pandas as pd
    import streamlit as st

    st.title("Simulated epidemics")
    if not Path("results.csv").exists():
        st.info("Run `python simulate.py`, and deploy again.")
        return
    results = pd.read_csv("results.csv")
    contacts = st.select_slider("Infections per patient and day", sorted(set(results.contacts)))
    chosen = results[results.contacts == contacts]
    st.metric("Most patients at once", chosen.patients.max())
    st.line_chart(chosen.pivot(index="day", columns="seed", values="patients"))

    with closing(sqlite3.connect("remarks.db", isolation_level=None)) as database:
        database.execute("CREATE TABLE IF NOT EXISTS remarks (contacts, text)")
        if text := st.chat_input("Leave a remark for the group"):
            database.execute("INSERT INTO remarks VALUES (?, ?)", (contacts, text))
        for (text,) in database.execute("SELECT text FROM remarks WHERE contacts = ?", (contacts,)):
            st.text(text)


if __name__ == "__main__":
    main()
