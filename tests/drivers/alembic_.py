"""SQLAlchemy models with identity keys and relationships, through a history that Alembic writes by comparing them with the database."""

import pathlib
import tempfile
import warnings

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from sqlalchemy import orm
from sqlalchemy.dialects.postgresql import insert

ENVIRONMENT = """
from alembic import context
given = context.config.attributes
with given["engine"].connect() as connection:
    context.configure(connection, target_metadata=given["metadata"], compare_server_default=True,
                      include_name=lambda name, kind, _: kind != "table" or name.startswith("press_"))
    with context.begin_transaction():
        context.run_migrations()
"""


def models(later):
    class Base(orm.DeclarativeBase):
        metadata = sa.MetaData(naming_convention={kind: kind + "_%(table_name)s_%(column_0_name)s" for kind in ("ix", "uq", "fk")})

    class Author(Base):
        __tablename__ = "press_author"
        id = sa.Column(sa.BigInteger if later else sa.Integer, sa.Identity(start=10), primary_key=True)
        name = sa.Column(sa.String(80 if later else 20), unique=True, nullable=False, server_default="unknown")
        books = orm.relationship("Book", back_populates="author", passive_deletes="all")

    class Book(Base):
        __tablename__ = "press_book"
        id = sa.Column(sa.Integer, primary_key=True)
        author_id = sa.Column(sa.ForeignKey(Author.id, ondelete="CASCADE" if later else None), index=True)
        title = sa.Column(sa.Text, nullable=not later)
        author = orm.relationship(Author, back_populates="books")
        __table_args__ = (sa.CheckConstraint("title <> ''", name="titled"),)
        if later:
            isbn = sa.Column(sa.String(13), unique=True)
            __table_args__ += (sa.Index("by_title", "author_id", sa.text("lower(title)"), postgresql_where=sa.text("isbn IS NULL")),)

    return Base.metadata, Author, Book


def migrate_to(metadata):
    config.attributes.update(engine=engine, metadata=metadata)
    command.revision(config, autogenerate=True)
    command.upgrade(config, "head")
    command.check(config)  # what the database says of itself is what the models say


warnings.simplefilter("error", sa.exc.SAWarning)
engine = sa.create_engine("postgresql+psycopg://")
with tempfile.TemporaryDirectory() as folder:
    config = Config(f"{folder}/alembic.ini")
    command.init(config, f"{folder}/history")
    config = Config(f"{folder}/alembic.ini")
    pathlib.Path(folder, "history/env.py").write_text(ENVIRONMENT)

    metadata, Author, Book = models(later=False)
    migrate_to(metadata)
    with orm.Session(engine) as session, session.begin():
        session.add_all([Author(name="Ann", books=[Book(title="One"), Book(title="Two")]), Author(name="Bo", books=[Book(title="Three")])])

    metadata, Author, Book = models(later=True)
    migrate_to(metadata)
    assert sa.inspect(engine).get_check_constraints("press_book")[0]["sqltext"] == "title <> ''::text"
    with orm.Session(engine) as session, session.begin():
        upsert = insert(Author).values(name="Ann").on_conflict_do_update(index_elements=["name"], set_={"name": "Anne"})
        anne = session.scalar(upsert.returning(Author))
        assert (anne.id, sorted(book.title for book in anne.books)) == (10, ["One", "Two"])
        session.delete(anne)
        assert session.scalars(sa.select(Book.title)).all() == ["Three"]
    command.downgrade(config, "base")
    assert not [name for name in sa.inspect(engine).get_sequence_names() if name.startswith("press_")]
