DELETE FROM invoices;
DELETE FROM orders;
INSERT INTO orders (id, customer, cents, booked_at) VALUES (1, 7, 100, '2020-01-01 12:00');
