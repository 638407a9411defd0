-- Each release runs this file again, in one transaction.
CREATE TABLE IF NOT EXISTS orders (item text NOT NULL);
